package restoreops_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/id"
	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/backup/content"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/loops"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/imageops"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/requests/scheduleops"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// cluster runs the real control loops. Its nodes keep the data of each volume or path as one string. In a
// backup, this string is the id of the snapshot.
type cluster struct {
	*TLSServer
	h       *restoreops.Handler
	user    caller.Caller
	running sync.WaitGroup
	resign  func()

	mu           sync.Mutex
	data, staged map[string]string // by HOST:NAME
	starts       []string          // SLOT IMAGE HOST DATA
	undone       []string
	// hook is called before the steps stage, command, undo and finish. It can let them fail.
	hook func(step string) error
}

func nodeID(host string) string { return strings.Repeat(host, 16) }

func newCluster(t *testing.T, hosts ...string) *cluster {
	var nodes []state.Object
	for i, host := range hosts {
		n := NodeWithSubnet(nodeID(host), host, i+1)
		statetest.CanMirror(n)
		n.Facts.Features = nil
		for feature := 1; feature < len(warrenv1.AgentFeature_name); feature++ {
			n.Facts.Features = append(n.Facts.Features, warrenv1.AgentFeature(feature))
		}
		nodes = append(nodes, n)
	}
	c := &cluster{TLSServer: ServeTLS(t, nodes...), data: map[string]string{}, staged: map[string]string{}, resign: func() {}}
	c.user = caller.Caller{Role: warrenv1.Role_ROLE_ADMIN, Name: "root"}
	write := requests.Writer{Store: c.Store, Proposer: c.Proposer()}
	images := &imageops.Handler{Store: c.Store, Write: write, Exchange: c.Exchange}
	c.h = &restoreops.Handler{
		Finisher: restoreops.Finisher{Write: write, Exchange: c.Exchange}, Images: images, Runner: c,
		Stacks: &stackops.Handler{Store: c.Store, Write: write, Authority: c.Authority, Exchange: c.Exchange, Blobs: images},
	}
	for _, host := range hosts {
		blobs := NewBlobNode()
		c.Agent(nodeID(host), host, func(ask *warrenv1.OpenStream, stream AgentStream) {
			if ask.GetWriteBlob() != nil || ask.GetReadBlob() != nil || ask.GetStoreManifest() != nil {
				blobs.Serve(ask, stream)
				return
			}
			answer := &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Backup{Backup: &warrenv1.BackupReport{Done: true}}}
			if paths := ask.GetFindPaths().GetPaths(); len(paths) > 0 { // only node a has folders, below /srv
				paths = slices.DeleteFunc(paths, func(p string) bool { return host == "a" && strings.HasPrefix(p, "/srv") })
				answer.Data = &warrenv1.RelayRequest_MissingPaths{MissingPaths: &warrenv1.MissingPaths{Paths: paths}}
			}
			if err := c.serve(host, ask); err != nil {
				answer.Data = &warrenv1.RelayRequest_Error{Error: err.Error()}
			}
			stream.Send(answer)
		})
	}
	t.Cleanup(c.running.Wait)
	for _, l := range loops.New(loops.Dependencies{NewID: id.New, LeadingSince: time.Now()}) {
		if !slices.Contains([]string{"mirrors", "format", "rebalancing"}, l.Declare().Name) {
			c.running.Go(func() { runner.Run(t.Context(), c.Store, c.Proposer(), l, slog.New(slog.DiscardHandler)) })
		}
	}
	c.running.Go(c.runTasks)
	c.lead()
	return c
}

// lead begins the work of a new leader.
func (c *cluster) lead() {
	c.resign()
	ctx, cancel := context.WithCancel(c.T.Context())
	work, ended := c.h.Work(), make(chan struct{})
	c.resign = func() { cancel(); <-ended }
	volumeops.ReleaseVolumes(c.Store, c.Proposer())(ctx)
	c.running.Go(func() { work(ctx); close(ended) })
}

func (c *cluster) on(step string, do func() error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hook = func(now string) error {
		if now != step {
			return nil
		}
		return do()
	}
}

func (c *cluster) step(name string, do func()) error {
	c.mu.Lock()
	hook := c.hook
	c.mu.Unlock()
	if hook != nil {
		if err := hook(name); err != nil {
			return err
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	do()
	return nil
}

func key(host string, data *warrenv1.NodeData) string {
	if data.GetVolume().GetSpec().GetMirrored() {
		host = "both"
	}
	return host + ":" + data.GetVolume().GetSpec().GetName() + data.GetNodePath()
}

func (c *cluster) serve(host string, ask *warrenv1.OpenStream) error {
	s := c.Store.Snapshot()
	switch stage, command, finish := ask.GetStageRestore(), ask.GetRestoreCommand(), ask.GetFinishRestore(); {
	case stage != nil:
		from := host + ":" + s.Volume(stage.GetFromVolumeId()).GetSpec().GetName()
		return c.step("stage", func() { c.staged[key(host, stage.GetData())] = stage.GetRepository().GetSnapshot() + c.data[from] })
	case command != nil:
		volume := firstSource(s, s.Task(command.GetTaskId()))
		return c.step("command", func() {
			c.data[host+":"+volume] = command.GetCommand()[0] + "-" + command.GetRepository().GetSnapshot()
		})
	case finish.GetDiscard():
		return c.step("discard", func() { delete(c.staged, key(host, finish.GetData()[0])) })
	case finish != nil:
		at := key(host, finish.GetData()[0])
		return c.step("finish", func() { c.data[at] = cmp.Or(c.staged[at], c.data[at]); delete(c.staged, at) })
	}
	return nil
}

func firstSource(s state.Snapshot, t *warrenv1.Task) string {
	for _, m := range s.Revision(t.GetServiceId(), t.GetRevision()).GetTask().GetContainer().GetMounts() {
		return m.GetSource()
	}
	return ""
}

// runTasks writes what the agents would report. The image "once" completes, and "broken" fails.
func (c *cluster) runTasks() {
	for c.T.Context().Err() == nil {
		changed := c.Store.Changed()
		var starts []string
		c.mu.Lock()
		c.write(func(s state.Snapshot, t *state.Transaction) {
			starts = nil
			for task := range s.Tasks() {
				status, host := proto.CloneOf(task.GetStatus()), s.Hostname(task.GetNodeId())
				image := s.Revision(task.GetServiceId(), task.GetRevision()).GetTask().GetContainer().GetImage()
				switch {
				case slot.Unassigned(task) || stackdata.IsLost(s, task.GetNodeId()):
				case lifecycle.Ended(status.GetState()):
					status.Deleted = task.GetDesired() == warrenv1.DesiredState_DESIRED_STATE_REMOVE
				case !lifecycle.Wanted(task):
					status.State, status.Serving = warrenv1.TaskState_TASK_STATE_SHUTDOWN, false
				case task.GetHeld():
					status.Prepared = true
				case !slot.Running(task):
					status.State, status.Serving, status.Attempt, status.StartedAt = warrenv1.TaskState_TASK_STATE_RUNNING, true, 1, timestamppb.Now()
					data := c.data[host+":"+firstSource(s, task)] + c.data["both:"+firstSource(s, task)]
					starts = append(starts, strings.TrimSpace(strings.Join([]string{lifecycle.Name(task, host), image, host, data}, " ")))
					if image == "broken" {
						status.State, status.Serving, status.Error = warrenv1.TaskState_TASK_STATE_FAILED, false, "no licence"
					}
				case image == "once":
					status.State, status.Serving = warrenv1.TaskState_TASK_STATE_COMPLETE, false
				}
				if !proto.Equal(status, task.GetStatus()) {
					state.Update(t, task, func(after *warrenv1.Task) { after.Status = status })
				}
			}
			for copied := range s.VolumeCopies("") {
				if copied.GetDeleting() && copied.GetHold() == nil {
					t.Delete(copied)
				} else if !copied.GetDeleting() && !copied.GetStored() {
					state.Update(t, copied, func(after *warrenv1.VolumeCopy) { after.Stored = true })
				}
			}
			for m := range s.Mirrors() {
				if r := m.GetRecord(); !r.GetFormatted() && !r.GetDeleted() {
					ready := statetest.Mirrored(r.GetVolumeId(), r.GetWriter().GetNodeId(), r.GetPeer().GetNodeId())[1].(*warrenv1.Mirror)
					state.Update(t, m, func(after *warrenv1.Mirror) { after.Record, after.Status = ready.GetRecord(), ready.GetStatus() })
				}
			}
		})
		c.starts = append(c.starts, starts...)
		c.mu.Unlock()
		select {
		case <-changed:
		case <-c.T.Context().Done():
		}
	}
}

func (c *cluster) write(build func(state.Snapshot, *state.Transaction)) {
	_, err := c.h.Write.Do(c.T.Context(), func(s state.Snapshot, t *state.Transaction) error { build(s, t); return nil })
	if err != nil && c.T.Context().Err() == nil {
		c.T.Error(err)
	}
}

func (c *cluster) setNode(host string, to warrenv1.NodeState) {
	c.write(func(s state.Snapshot, t *state.Transaction) {
		state.Update(t, s.Node(nodeID(host)), func(n *warrenv1.Node) { n.Status.State, n.Status.Since = to, timestamppb.Now() })
	})
}

func (c *cluster) await(what string, done func(state.Snapshot) bool) state.Snapshot {
	c.T.Helper()
	for timeout := time.After(20 * time.Second); ; {
		changed, s := c.Store.Changed(), c.Store.Snapshot()
		if done(s) {
			return s
		}
		select {
		case <-changed:
		case <-timeout:
			for t := range s.Tasks() {
				c.T.Log(lifecycle.Name(t, ""), t.GetRevision(), t.GetDesired(), t.GetStatus().GetState(), t.GetStatus().GetMessage())
			}
			c.T.Fatalf("timeout: %s; stack: %v", what, s.Stack("shop"))
		}
	}
}

// settle waits until all services work, and returns the tasks that have started since its last call.
func (c *cluster) settle() (starts []string) {
	c.T.Helper()
	c.await("services converge", func(s state.Snapshot) bool {
		for service := range s.Services() {
			p, once := progress.Summary(s, service), service.GetSpec().GetTask().GetContainer().GetImage() == "once"
			works := !once && p.GetUpdated() == p.GetDesired() && p.GetRunning() == p.GetDesired() && p.GetStopping() == 0
			rolls := !specs.IsJob(service.GetSpec()) && rolloutpolicy.Unfinished(service)
			if service.GetRemoving() || rolls || !works && !progress.Completed(s, service) && !specs.JobEnded(service) {
				return false
			}
		}
		return s.Stack("shop").GetRestore() == nil && !s.Stack("shop").GetRemoving()
	})
	c.step("read", func() { starts, c.starts = c.starts, nil })
	return starts
}

func (c *cluster) wantStarts(want ...string) {
	c.T.Helper()
	if got := c.settle(); !slices.Equal(got, want) {
		c.T.Errorf("started %q, want %q", got, want)
	}
}

func (c *cluster) ctx() context.Context { return caller.With(c.T.Context(), c.user) }

func (c *cluster) deploy(req *warrenv1.DeployStackRequest) []string {
	c.T.Helper()
	if _, err := c.h.Stacks.DeployStack(c.ctx(), req); err != nil {
		c.T.Fatal(err)
	}
	return c.settle()
}

// fill gives all data of the stack this content.
func (c *cluster) fill(text string) {
	parts, _ := stackdata.Files(c.Store.Snapshot(), "shop")
	for _, p := range parts {
		c.step("write", func() { c.data[key(p.GetNode(), p.Data)] = text })
	}
}

type backup struct {
	blob    bytes.Buffer
	record  *warrenv1.StackBackup
	earlier []*warrenv1.StackBackup
	content []byte
}

func (b *backup) Content(context.Context) ([]byte, error) { return b.content, nil }

func (b *backup) Blob(context.Context, string) (io.ReadCloser, error) {
	return io.NopCloser(bytes.NewReader(b.blob.Bytes())), nil
}

func (*backup) Repository(_ context.Context, p *warrenv1.BackupPart) (*warrenv1.RepositoryAccess, error) {
	return &warrenv1.RepositoryAccess{Snapshot: p.GetSnapshot()}, nil
}

// backUp returns a backup whose data is "old". The present data becomes "new".
func (c *cluster) backUp() *backup {
	schedule := &warrenv1.ScheduleSpec{Name: "saves", Cron: "@yearly", Action: &warrenv1.ScheduleSpec_StackBackup{
		StackBackup: &warrenv1.ScheduledStackBackup{Stack: "shop", Backup: BackupTo("passphrase")},
	}}
	c.write(func(s state.Snapshot, t *state.Transaction) {
		if s.Schedule("saves") == nil {
			t.Create(scheduleops.NewSchedule(s, schedule, "root"))
		}
	})
	saved, err := content.Capture(c.Store.Snapshot(), "shop", schedule, c.Authority.OpenSecret)
	if err != nil {
		c.T.Fatal(err)
	}
	b := &backup{content: saved.JSON, record: &warrenv1.StackBackup{Id: "b1", Stack: "shop", Deploy: 1}}
	for _, files := range saved.Blobs {
		b.record.Blobs = map[string]string{files.GetBlobDigest(): "blob"}
		if err := c.h.Images.ReadFiles(c.ctx(), files, &b.blob); err != nil {
			c.T.Fatal(err)
		}
	}
	parts, _ := stackdata.Of(c.Store.Snapshot(), "shop")
	for _, p := range parts {
		if p.Snapshot = "old"; p.GetMethod() != warrenv1.BackupMethod_BACKUP_METHOD_NONE {
			b.record.Parts = append(b.record.Parts, proto.CloneOf(p.BackupPart))
		}
	}
	c.fill("new")
	return b
}

func (*cluster) Reserve(context.Context, string) (func(), error) { return func() {}, nil }

func (c *cluster) BeforeRestore(
	_ context.Context, _ *warrenv1.ScheduleSpec, replaced func(stackdata.Part) bool, _ func(*warrenv1.BackupProgress),
) (*warrenv1.StackBackup, error) {
	undo := &warrenv1.StackBackup{Id: "undo"}
	parts, _ := stackdata.Files(c.Store.Snapshot(), "shop")
	return undo, c.step("undo", func() {
		for _, p := range parts {
			if replaced(p) {
				undo.Parts, c.undone = append(undo.Parts, p.BackupPart), append(c.undone, c.data[key(p.GetNode(), p.Data)])
			}
		}
	})
}

type reports struct{ *relay.Stream }

func (r reports) Receive(ctx context.Context) (*warrenv1.BackupReport, error) {
	m, err := r.Stream.Receive(ctx)
	return m.GetBackup(), err
}

type request = warrenv1.RestoreStackRequest

// try returns all messages of a restore, merged into one.
func (c *cluster) try(ctx context.Context, b *backup, req *request) (*warrenv1.RestoreStackResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	req.Stack = "shop"
	all := &warrenv1.RestoreStackResponse{}
	return all, c.h.Restore(ctx, req, &restoreops.Backup{
		Reader: b, Record: b.record, Earlier: slices.Values(b.earlier), Source: req.GetBackup().GetFrom(),
		Serve: func(_ context.Context, s *relay.Stream, _ *warrenv1.RepositoryAccess) restoreops.Reports {
			return reports{s}
		},
	}, func(m *warrenv1.RestoreStackResponse) error { proto.Merge(all, m); return nil })
}

func (c *cluster) restore(b *backup, req *request, warnings ...string) *warrenv1.RestoreStackResponse {
	c.T.Helper()
	res, err := c.try(c.ctx(), b, req)
	if err != nil || res.GetDone() == req.GetDryRun() {
		c.T.Fatalf("restore: done: %t, %v", res.GetDone(), err)
	}
	contains(c.T, res.GetWarnings(), warnings...)
	return res
}

func (c *cluster) refused(b *backup, req *request, words ...string) {
	c.T.Helper()
	_, err := c.try(c.ctx(), b, req)
	contains(c.T, err, words...)
}

func contains(t *testing.T, got any, words ...string) {
	t.Helper()
	for _, word := range words {
		if !strings.Contains(fmt.Sprint(got), word) {
			t.Errorf("%q is missing in: %v", word, got)
		}
	}
}

// wantClean waits until nothing of a restore is left.
func (c *cluster) wantClean() {
	c.T.Helper()
	c.await("temporary objects disappear", func(s state.Snapshot) bool {
		all := fmt.Sprint(slices.Collect(s.Services()), slices.Collect(s.Volumes()), slices.Collect(s.VolumeCopies("")),
			slices.Collect(s.Mirrors()), slices.Collect(s.Networks()), slices.Collect(s.Secrets(warrenv1.SecretKind_SECRET_KIND_SECRET)))
		return !strings.Contains(all, "restore-") && !strings.Contains(all, "OPERATION_RESTORE") && s.Stack("shop").GetRestore() == nil
	})
}

// keyOf returns the value of a service's first secret.
func (c *cluster) keyOf(service *warrenv1.Service) string {
	u := service.GetSpec().GetTask().GetContainer().GetSecrets()[0]
	value, _ := c.Authority.OpenSecret(c.Store.Snapshot(), requests.SecretIDOf(u), u.GetVersion())
	return string(value)
}
