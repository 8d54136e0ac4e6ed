package retention

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = runner.Declaration{
	Name:    "retention",
	Decides: "how many ended tasks, old revisions and old versions of secrets are kept; when uploaded values are deleted that no deploy uses; which copies of volumes are gone with their node",
	Inputs: []statev1.Table{
		statev1.Table_TABLE_CLUSTER, statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION, statev1.Table_TABLE_TASK,
		statev1.Table_TABLE_SECRET, statev1.Table_TABLE_SECRET_DATA, statev1.Table_TABLE_NODE, statev1.Table_TABLE_STACK_DEPLOY, statev1.Table_TABLE_SCHEDULE,
	},
	Outputs: []runner.Output{
		{Table: statev1.Table_TABLE_TASK, Delete: true},
		// The replicas loop also deletes revisions, but only those of removed services.
		{Table: statev1.Table_TABLE_REVISION, Delete: true},
		{Table: statev1.Table_TABLE_SECRET, Update: []string{"versions"}},
		{Table: statev1.Table_TABLE_SECRET_DATA, Delete: true},
		{Table: statev1.Table_TABLE_VOLUME_COPY, Delete: true},
	},
}

const (
	// DefaultTaskHistory is the number of ended tasks that are kept for a slot if the cluster's
	// spec does not set it.
	DefaultTaskHistory = 5
	// RevisionHistory is the number of revisions that are kept for a service, including the current
	// one. An older revision is kept while it has a task.
	RevisionHistory = 10
)

// New returns the control loop that deletes old records.
func New() runner.Loop {
	return &runner.Keyed{Declaration: declaration, All: all, Affected: affected, DecideOne: decide}
}

// The loop has four kinds of keys: the id of a service, to delete its old revisions; the key of a
// slot, to delete its old tasks; the id of a secret or config, to delete its old versions; and the key
// of a removed node, to delete the records of its copies of volumes.

func slotKey(serviceID string, key slot.Key) string {
	return fmt.Sprintf("%s/%d/%s", serviceID, key.Number, key.NodeID)
}

func parseSlotKey(key string) (serviceID string, of slot.Key, ok bool) {
	parts := strings.SplitN(key, "/", 3)
	if len(parts) != 3 {
		return "", slot.Key{}, false
	}
	number, err := strconv.ParseUint(parts[1], 10, 32)
	return parts[0], slot.Key{Number: uint32(number), NodeID: parts[2]}, err == nil
}

func all(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		for service := range s.Services() {
			if !yield(service.GetMeta().GetId()) {
				return
			}
		}
		for _, kind := range specs.SecretKinds {
			for secret := range s.Secrets(kind) {
				if !yield(secret.GetMeta().GetId()) {
					return
				}
			}
		}
		for data := range s.AllSecretData() { // uploaded values may belong to a secret that does not exist yet
			if id, _ := state.ParseSecretDataID(data.GetMeta().GetId()); isSecretKey(id) && s.Secret(id) == nil && !yield(id) {
				return
			}
		}
		for c := range s.VolumeCopies("") {
			if s.Node(c.GetNodeId()) == nil && !yield(nodeKey(c.GetNodeId())) {
				return
			}
		}
		for t := range s.Tasks() {
			if lifecycle.Wanted(t) {
				continue // live tasks are never deleted, and skipping them saves time after an election
			}
			if !yield(slotKey(t.GetServiceId(), slot.KeyOf(t))) {
				return
			}
		}
	}
}

func affected(s state.Snapshot, c state.Change) iter.Seq[string] {
	return func(yield func(string) bool) {
		switch o := cmp.Or(c.After, c.Before).(type) {
		case *warrenv1.Cluster:
			all(s)(yield)
		case *warrenv1.Service:
			if c.After != nil {
				yield(o.GetMeta().GetId())
				return
			}
			for t := range s.TasksByService(o.GetMeta().GetId()) {
				if !yield(slotKey(t.GetServiceId(), slot.KeyOf(t))) {
					return
				}
			}
		case *warrenv1.Secret:
			if c.After != nil {
				yield(o.GetMeta().GetId())
			}
		case *statev1.SecretData:
			if id, _ := state.ParseSecretDataID(o.GetMeta().GetId()); c.After != nil && isSecretKey(id) {
				yield(id)
			}
		case *warrenv1.Node:
			if c.After == nil && !yield(nodeKey(o.GetMeta().GetId())) {
				return
			}
			before, _ := c.Before.(*warrenv1.Node)
			after, _ := c.After.(*warrenv1.Node)
			if slot.ReportsDeletion(before) == slot.ReportsDeletion(after) {
				return
			}
			for t := range s.TasksByNode(o.GetMeta().GetId()) {
				if t.GetDesired() == warrenv1.DesiredState_DESIRED_STATE_REMOVE && !yield(slotKey(t.GetServiceId(), slot.KeyOf(t))) {
					return
				}
			}
		case *warrenv1.Revision:
			if c.After == nil { // this revision may have been the last one that needs an old version of a secret
				secretsOf(o.GetTask())(yield)
			}
		case *warrenv1.Schedule:
			before, _ := c.Before.(*warrenv1.Schedule)
			after, _ := c.After.(*warrenv1.Schedule)
			if was := before.GetSpec().GetJob().GetTask(); !proto.Equal(was, after.GetSpec().GetJob().GetTask()) {
				secretsOf(was)(yield) // the schedule may have been the last user of an old version of a secret
			}
		case *warrenv1.StackDeploy:
			if c.After == nil {
				for v := range specs.StackSecrets(o.GetSpec()) {
					if !yield(v.ID) {
						return
					}
				}
			}
		case *warrenv1.Task:
			if c.After == nil {
				if service := s.Service(o.GetServiceId()); service != nil && service.GetRevision() != o.GetRevision() {
					yield(o.GetServiceId())
				}
			} else if c.Before == nil || !lifecycle.Wanted(o) {
				yield(slotKey(o.GetServiceId(), slot.KeyOf(o)))
			}
		}
	}
}

func decide(s state.Snapshot, key string, now time.Time) (*state.Transaction, time.Time) {
	if isSecretKey(key) {
		return decideSecret(s, key, now)
	}
	if node, ok := strings.CutPrefix(key, nodePrefix); ok {
		return decideNode(s, node, now)
	}
	transaction := state.New(now)
	if serviceID, of, isSlot := parseSlotKey(key); isSlot {
		decideSlot(s, serviceID, of, transaction)
	} else {
		decideRevisions(s, key, transaction)
	}
	return transaction, time.Time{}
}

// decideSlot deletes the tasks of one slot that need not be kept.
func decideSlot(s state.Snapshot, serviceID string, key slot.Key, transaction *state.Transaction) {
	of := slot.At(s, serviceID, key)
	service := s.Service(serviceID)
	kept := history(s, service)
	if service == nil {
		kept = 0
	}
	checked := map[*warrenv1.Node]bool{}
	for _, t := range of.Spent {
		if !slot.Deletable(s, t) {
			continue
		}
		if n := s.Node(t.GetNodeId()); n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN && !t.GetStatus().GetDeleted() && !checked[n] {
			checked[n] = true
			transaction.Check(n) // it may have returned, and will then delete the task
		}
		transaction.Delete(t)
	}
	current := 0 // tasks of the service's revision
	for i, t := range of.Ended {
		if t.GetRevision() == service.GetRevision() {
			current++
		}
		if i >= kept && (t.GetRevision() != service.GetRevision() || current > backOffHistory) {
			transaction.Delete(t)
		}
	}
}

// backOffHistory is the number of ended tasks of one revision from which Slot.NotBefore computes the
// back-off. During a rollout, tasks of other revisions may have ended after them.
const backOffHistory = 2

// history returns how many ended tasks are kept in a slot. The cluster's spec sets this number, but
// at least the last two ended tasks are kept. The control loops need these tasks to find out whether
// the service still uses the slot, whether the slot needs no more tasks, and how long its back-off
// is. For a job, more tasks may be kept, because the loops also count the tasks that could not
// start.
func history(s state.Snapshot, service *warrenv1.Service) int {
	kept := DefaultTaskHistory
	if spec := s.Cluster().GetSpec(); spec != nil && spec.TaskHistory != nil {
		kept = int(spec.GetTaskHistory())
	}
	if specs.IsJob(service.GetSpec()) {
		return max(kept, int(specs.JobStartAttempts(service.GetSpec())))
	}
	return max(kept, backOffHistory)
}

// decideRevisions deletes old revisions of one service. It keeps the newest revisions, revisions
// that have a task, and revisions that a rollout may use. It reads the tasks only if there are too
// many revisions.
func decideRevisions(s state.Snapshot, serviceID string, transaction *state.Transaction) {
	service := s.Service(serviceID)
	if service == nil || service.GetRemoving() {
		return
	}
	revisions := slices.SortedFunc(s.Revisions(serviceID), func(a, b *warrenv1.Revision) int {
		return cmp.Compare(b.GetNumber(), a.GetNumber())
	})
	if len(revisions) <= RevisionHistory {
		return
	}
	needed := map[uint64]bool{
		service.GetRevision(): true, service.GetPreviousRevision(): true,
		service.GetRollout().GetFrom(): true, service.GetRollout().GetTo(): true,
	}
	for _, c := range changes.List(service.GetChanges()).Fallbacks() {
		needed[c.GetRevision()] = true
	}
	for t := range s.TasksByService(serviceID) {
		needed[t.GetRevision()] = true
	}
	for _, r := range revisions[RevisionHistory:] {
		if !needed[r.GetNumber()] && transaction.Len() < state.MaxOperations {
			transaction.Delete(r)
		}
	}
	if transaction.Len() > 0 {
		// Refuse the transaction if the service has changed, because it may need one of these
		// revisions.
		transaction.Check(service)
	}
}
