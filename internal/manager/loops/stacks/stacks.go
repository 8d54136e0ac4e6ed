package stacks

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// DeployHistory is the number of deploys that are kept for a stack, including the current one.
const DeployHistory = 10

var declaration = runner.Declaration{
	Name:    "stacks",
	Decides: "how many deploys of a stack are kept; when its unused networks, secrets and configs are deleted, and everything else of a removed stack",
	Inputs: []statev1.Table{
		statev1.Table_TABLE_STACK, statev1.Table_TABLE_STACK_DEPLOY, statev1.Table_TABLE_SERVICE, statev1.Table_TABLE_REVISION,
		statev1.Table_TABLE_VOLUME_COPY, statev1.Table_TABLE_SCHEDULE, statev1.Table_TABLE_MIRROR,
	},
	Outputs: []runner.Output{
		{Table: statev1.Table_TABLE_STACK, Delete: true},
		{Table: statev1.Table_TABLE_STACK_DEPLOY, Delete: true},
		{Table: statev1.Table_TABLE_NETWORK, Delete: true},
		{Table: statev1.Table_TABLE_SECRET, Delete: true},
		{Table: statev1.Table_TABLE_SECRET_DATA, Delete: true},
		{Table: statev1.Table_TABLE_VOLUME, Delete: true},
		{Table: statev1.Table_TABLE_VOLUME_COPY, Delete: true, Update: []string{"deleting"}},
		{Table: statev1.Table_TABLE_MIRROR, Update: []string{"record"}}, // only marks it as deleted
	},
}

// New returns the control loop. Its keys are the names of stacks.
func New() runner.Loop {
	return &runner.Keyed{
		Declaration: declaration,
		All: func(s state.Snapshot) iter.Seq[string] {
			return func(yield func(string) bool) {
				for stack := range s.Stacks() {
					if !yield(stack.GetMeta().GetId()) {
						return
					}
				}
			}
		},
		Affected:  func(s state.Snapshot, c state.Change) iter.Seq[string] { return slices.Values(affected(s, c)) },
		DecideOne: decide,
	}
}

// affected returns the stacks that a change can affect: the stack of the object, and the stacks whose
// networks, secrets, configs and volumes the object uses.
func affected(s state.Snapshot, c state.Change) (stacks []string) {
	add := func(spec interface{ GetLabels() map[string]string }) {
		if name := spec.GetLabels()[specs.StackLabel]; name != "" {
			stacks = append(stacks, name)
		}
	}
	usedBy := func(task *warrenv1.TaskSpec) {
		for _, u := range task.GetContainer().GetSecrets() {
			add(s.Secret(specs.SecretID(u.GetKind(), u.GetName())).GetSpec())
		}
		for _, m := range task.GetContainer().GetMounts() {
			add(s.VolumeByName(m.GetSource()).GetSpec())
		}
	}
	for _, o := range []state.Object{c.Before, c.After} {
		switch o := o.(type) {
		case *warrenv1.Stack:
			stacks = append(stacks, o.GetMeta().GetId())
		case *warrenv1.StackDeploy:
			stacks = append(stacks, o.GetStack())
		case *warrenv1.Service:
			add(o.GetSpec())
			usedBy(o.GetSpec().GetTask())
			for id := range specs.RouteSecretIDs(o.GetSpec()) {
				add(s.Secret(id).GetSpec())
			}
			// When a rollout ends, the service no longer needs what only its previous revision uses.
			usedBy(s.Revision(o.GetMeta().GetId(), o.GetRollout().GetFrom()).GetTask())
			for network := range specs.Networks(o.GetSpec()) {
				add(s.Network(network).GetSpec())
			}
		case *warrenv1.Schedule:
			usedBy(o.GetSpec().GetJob().GetTask())
			for id := range specs.ScheduleSecrets(o.GetSpec()) {
				add(s.Secret(id).GetSpec())
			}
			for network := range specs.Networks(o.GetSpec().GetJob()) {
				add(s.Network(network).GetSpec())
			}
		case *warrenv1.Revision:
			usedBy(o.GetTask())
		case *warrenv1.VolumeCopy:
			add(s.Volume(o.GetVolumeId()).GetSpec())
		case *warrenv1.Mirror:
			add(s.Volume(o.GetMeta().GetId()).GetSpec())
		}
	}
	return stacks
}

// decide returns the transaction that deletes what a stack no longer needs.
func decide(s state.Snapshot, name string, now time.Time) (t *state.Transaction, wake time.Time) {
	t = state.New(now)
	stack := s.Stack(name)
	if stack == nil {
		return t, wake
	}
	c := &cleanup{Snapshot: s, stack: stack, transaction: t}
	if stack.GetRemoving() && c.hasServices() {
		return t, wake
	}
	c.deploys()
	left := c.networks() + c.secrets()
	if stack.GetRemoving() && stack.GetRemovingVolumes() {
		left += c.volumes()
	}
	complete := !c.full()
	switch {
	case stack.GetRemoving() && left == 0 && complete:
		t.Delete(stack)
	case t.Len() > 0:
		t.Check(stack) // refuse the transaction if a new deploy needs one of the objects
	}
	if !complete {
		wake = now // the next decision deletes the rest
	}
	return t, wake
}

// cleanup is the decision about one stack.
type cleanup struct {
	state.Snapshot
	stack       *warrenv1.Stack
	transaction *state.Transaction
	kept        []*warrenv1.StackDeploy
}

func (c *cleanup) owns(spec interface{ GetLabels() map[string]string }) bool {
	return spec.GetLabels()[specs.StackLabel] == c.stack.GetMeta().GetId()
}

func (c *cleanup) hasServices() bool {
	for service := range c.Services() {
		if c.owns(service.GetSpec()) {
			return true
		}
	}
	return false
}

// full reports whether the transaction has reached its maximum size.
func (c *cleanup) full() bool { return c.transaction.Len() >= state.MaxOperations }

// deploys deletes the old deploys, or all deploys of a removed stack.
func (c *cleanup) deploys() {
	all := slices.SortedFunc(c.StackDeploys(c.stack.GetMeta().GetId()), func(a, b *warrenv1.StackDeploy) int {
		return cmp.Compare(b.GetNumber(), a.GetNumber())
	})
	if !c.stack.GetRemoving() {
		c.kept = all[:min(DeployHistory, len(all))]
	}
	for _, d := range all[len(c.kept):] {
		c.transaction.Delete(d)
	}
}

// networks deletes the networks that nothing needs. It returns the number of networks that services
// outside a removed stack still use.
func (c *cleanup) networks() (left int) {
	needed := map[string]bool{}
	for _, d := range c.kept {
		for _, n := range d.GetSpec().GetNetworks() {
			needed[n.GetName()] = true
		}
	}
	for n := range c.Networks() {
		name := n.GetSpec().GetName()
		switch {
		case !c.owns(n.GetSpec()) || needed[name] || c.full():
		case c.inUse(func(service *warrenv1.Service) bool { return specs.OnNetwork(service.GetSpec(), name) }),
			c.inSchedule(func(job *warrenv1.ServiceSpec) bool { return specs.OnNetwork(job, name) }):
			left++
		default:
			c.transaction.Delete(n)
		}
	}
	return left
}

// inSchedule reports whether the jobs of a schedule use an object. The schedules of a removed stack
// are already deleted.
func (c *cleanup) inSchedule(uses func(job *warrenv1.ServiceSpec) bool) bool {
	for schedule := range c.Schedules() {
		if job := schedule.GetSpec().GetJob(); job != nil && uses(job) {
			return true
		}
	}
	return false
}

// secretInSchedule reports whether the runs of a schedule use a secret or a config. Backups need the
// secrets with their passphrase and the credentials of their S3 server.
func (c *cleanup) secretInSchedule(id string) bool {
	for schedule := range c.Schedules() {
		for used := range specs.ScheduleSecrets(schedule.GetSpec()) {
			if used == id {
				return true
			}
		}
	}
	return false
}

// inUse reports whether a service uses an object. Past runs of schedules do not delay the removal
// of a stack.
func (c *cleanup) inUse(uses func(*warrenv1.Service) bool) bool {
	for service := range c.Services() {
		if uses(service) && (!c.stack.GetRemoving() || !slot.IsPastRun(service)) {
			return true
		}
	}
	return false
}

// secrets deletes the secrets and configs that nothing needs, with their values. It returns the
// number of those that services outside a removed stack still use.
func (c *cleanup) secrets() (left int) {
	needed := map[string]bool{}
	for _, d := range c.kept {
		for v := range specs.StackSecrets(d.GetSpec()) {
			needed[v.ID] = true
		}
	}
	for _, kind := range specs.SecretKinds {
		for secret := range c.Secrets(kind) {
			id := secret.GetMeta().GetId()
			switch {
			case !c.owns(secret.GetSpec()) || needed[id] || c.full():
			case c.SettingOf(id) != nil: // the secret outlives its stack
			case c.inUse(func(service *warrenv1.Service) bool { return c.usesSecret(service, id) }),
				c.secretInSchedule(id):
				left++
			default:
				for _, v := range secret.GetVersions() {
					if data := c.SecretData(state.SecretDataID(id, v.GetNumber())); data != nil {
						c.transaction.Delete(data)
					}
				}
				c.transaction.Delete(secret)
			}
		}
	}
	return left
}

// usesSecret reports whether a service uses a secret or a config, or would use it after a rollback.
// If the stack was removed, usesSecret considers only the current revision, and the previous
// revision while a rollout is running. Otherwise, the older revisions that a service keeps could
// delay the removal of the stack forever.
func (c *cleanup) usesSecret(service *warrenv1.Service, id string) bool {
	for used := range specs.RouteSecretIDs(service.GetSpec()) {
		if used == id {
			return true
		}
	}
	for r := range c.Revisions(service.GetMeta().GetId()) {
		rollout := service.GetRollout()
		current := r.GetNumber() == service.GetRevision() || r.GetNumber() == rollout.GetFrom() && rollout.GetState() < warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE
		if c.stack.GetRemoving() && !current {
			continue
		}
		if needsSecret(r.GetTask(), id) {
			return true
		}
	}
	return false
}

func needsSecret(task *warrenv1.TaskSpec, id string) bool {
	return slices.ContainsFunc(task.GetContainer().GetSecrets(), func(u *warrenv1.SecretUse) bool {
		return specs.SecretID(u.GetKind(), u.GetName()) == id
	})
}

// volumes deletes the volumes of a removed stack with their data. Those that stand for folders stay,
// unless the stack is a copy.
// It returns the number of volumes that are still in use by services outside the stack, or
// by a command such as a backup.
func (c *cleanup) volumes() (left int) {
	for v := range c.Volumes() {
		name, held := v.GetSpec().GetName(), c.Mirror(v.GetMeta().GetId()).GetHold() != nil
		if !c.owns(v.GetSpec()) || v.GetSpec().GetFolder() != nil && c.stack.GetCopy() == nil || c.full() {
			continue
		}
		copies := slices.Collect(c.VolumeCopies(v.GetMeta().GetId()))
		for _, copied := range copies {
			held = held || copied.GetHold() != nil
		}
		scheduled := func(job *warrenv1.ServiceSpec) bool { return mountsVolume(job.GetTask(), "", name) }
		if held || c.inSchedule(scheduled) || c.inUse(func(service *warrenv1.Service) bool { return c.usesVolume(service, name) }) {
			left++
			continue
		}
		if mirroring.Delete(c.Snapshot, c.transaction, v) != nil {
			left++ // restored managers still wait for the nodes of its copies
			continue
		}
		c.transaction.Delete(v)
		for _, copied := range copies {
			switch {
			case c.Node(copied.GetNodeId()) == nil: // a removed node never confirms the deletion
				c.transaction.Delete(copied)
			case !copied.GetDeleting():
				state.Update(c.transaction, copied, func(v *warrenv1.VolumeCopy) { v.Deleting = true })
			}
		}
	}
	return left
}

// usesVolume reports whether a service uses a volume. Until a rollout is complete, its old tasks
// count, too: they still write to the volume, and a rollback needs the data.
func (c *cleanup) usesVolume(service *warrenv1.Service, name string) bool {
	id, rollout := service.GetMeta().GetId(), service.GetRollout()
	// If the rollout to the current revision has not started yet, the tasks have the revision of the
	// last rollout.
	templates := []*warrenv1.TaskSpec{service.GetSpec().GetTask()}
	if !specs.IsJob(service.GetSpec()) {
		templates = append(templates, c.Revision(id, cmp.Or(rollout.GetTo(), 1)).GetTask())
	}
	if rollout.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE {
		templates = append(templates, c.Revision(id, rollout.GetFrom()).GetTask())
	}
	return slices.ContainsFunc(templates, func(task *warrenv1.TaskSpec) bool { return mountsVolume(task, service.GetSpec().GetName(), name) })
}

// mountsVolume reports whether the tasks of a service use a volume.
func mountsVolume(task *warrenv1.TaskSpec, service, volume string) bool {
	return slices.ContainsFunc(task.GetContainer().GetMounts(), func(m *warrenv1.Mount) bool {
		_, uses := specs.UsesVolume(m, service, volume)
		return uses
	})
}
