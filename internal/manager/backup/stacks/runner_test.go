package stacks

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cuemby/warren/internal/archives/restic"
	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/restictest"
)

// agent is the stream of an agent with one part. A nil report ends the stream with an error.
type agent struct {
	ctx     context.Context
	cancel  func()
	purpose *warrenv1.BackUpPurpose
	tunnel  *restic.Tunnel
	reports chan *warrenv1.BackupReport
	// onStep reports whether the agent answers the step.
	onStep func(a *agent, step string) bool
}

func (a *agent) Close() { a.cancel(); a.tunnel.Close() }

func (a *agent) Receive(ctx context.Context) (*warrenv1.RelayRequest, error) {
	select {
	case report := <-a.reports:
		if report == nil {
			return nil, errors.New("disk on fire")
		}
		return &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Backup{Backup: report}}, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (a *agent) Send(_ context.Context, m *warrenv1.RelayResponse) error {
	if len(m.GetData()) > 0 {
		a.tunnel.Deliver(m.GetData())
		return nil
	}
	if !a.onStep(a, texts.Enum(m.GetBackupStep())) {
		return nil
	}
	part, snapshot := a.purpose.GetParts()[0], rand.Text()
	result := &warrenv1.NodeBackupResult{
		Method: max(part.GetMethod(), warrenv1.BackupMethod_BACKUP_METHOD_COPY), Snapshot: fmt.Sprintf("%x", sha256.Sum256([]byte(snapshot))),
	}
	if m.GetBackupStep() == warrenv1.BackupStep_BACKUP_STEP_UPLOAD {
		proxy, err := a.tunnel.Proxy(a.ctx)
		if err != nil {
			return err
		}
		path := "/" + part.GetRepository().GetName() + "/snapshots/" + result.GetSnapshot()
		proxy.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, path, strings.NewReader(snapshot)))
	}
	a.reports <- &warrenv1.BackupReport{Done: true, Results: []*warrenv1.NodeBackupResult{result}}
	return nil
}

func capable(n *warrenv1.Node) {
	n.Facts.Features = []warrenv1.AgentFeature{warrenv1.AgentFeature_AGENT_FEATURE_STACK_BACKUPS}
}

func down(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }

// shop returns a stack with the plain volume db on n1, and a mirrored volume.
func shop(writer string) []state.Object {
	return []state.Object{
		statetest.Cluster(), statetest.Node("n1", capable), statetest.Node("n2", capable), &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}},
		&warrenv1.Secret{Meta: &warrenv1.Meta{Id: "secret/key"}, Spec: &warrenv1.SecretSpec{Name: "key"}, Versions: []*warrenv1.SecretVersion{{Number: 1}}},
		statetest.StackVolume("shop", "db"), statetest.Copy("db", "n1"), statetest.Mirrored("files", writer, "n3")[1],
		statetest.StackVolume("shop", "files", func(v *warrenv1.Volume) { v.Spec.Mirrored = true }),
	}
}

// The cases share one target, because restic needs seconds to create a repository.
func TestBackupOfStack(t *testing.T) {
	restictest.Binary(t)
	dir := t.TempDir()
	spec := statetest.StackBackups(dir).GetSpec()
	secret := func(state.Snapshot, string, uint64) ([]byte, error) { return []byte("correct horse"), nil }
	target := sets.New(sets.Options{
		Store: statetest.New(t, shop("n2")...), Secret: secret, Manager: func() string { return "" }, Logger: slog.New(slog.DiscardHandler),
		Leading: func(context.Context) error { return nil },
	})
	// newRunner returns a runner with a new state. It calls onStep for one agent at a time.
	newRunner := func(onStep func(r *Runner, a *agent, step string) bool) (r *Runner) {
		var mu sync.Mutex
		open := func(ctx context.Context, _ string, ask *warrenv1.OpenStream) (sets.Stream, error) {
			a := &agent{purpose: ask.GetBackUp(), reports: make(chan *warrenv1.BackupReport, 100), onStep: func(a *agent, step string) bool {
				mu.Lock()
				defer mu.Unlock()
				return onStep(r, a, step)
			}}
			a.ctx, a.cancel = context.WithCancel(ctx)
			a.tunnel = restic.NewTunnel(func(data []byte) error { a.reports <- &warrenv1.BackupReport{Data: data}; return nil })
			return a, nil
		}
		return New(Options{Store: statetest.New(t, shop("n2")...), Sets: target, Secret: secret, Open: open})
	}
	records := func() int {
		files, _ := filepath.Glob(dir + "/*/backups/*")
		return len(files)
	}

	var steps []string
	r := newRunner(func(_ *Runner, _ *agent, step string) bool { steps = append(steps, step); return true })
	first, err := r.BackUp(t.Context(), spec)
	if got := fmt.Sprint(slices.Compact(steps)); err != nil || got != "[prepare freeze capture upload]" || len(first.Backup.GetParts()) != 2 {
		t.Fatalf("got %v, %v after the steps %s", first, err, got)
	}

	put := func(objects ...state.Object) func(*Runner, *agent) bool {
		return func(r *Runner, _ *agent) bool { statetest.Put(t, r.o.Store, objects...); return true }
	}
	emptied := func() *warrenv1.VolumeCopy {
		c := statetest.Copy("db", "n1")
		c.DataId, c.BeganEmpty = "other", true
		return c
	}
	for _, c := range []struct {
		step, want string
		final      bool
		fault      func(*Runner, *agent) bool
	}{
		{"upload", "n1, which is down", false, func(r *Runner, a *agent) bool { return !put(statetest.Node("n1", down))(r, a) }},
		{"upload", "too old", true, put(statetest.Node("n1"))},
		{"upload", "switched to another node", false, put(shop("n1")...)},
		{"upload", "moved, restored or deleted", false, put(emptied())},
		{"upload", "being restored", false, put(&warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}, Restore: &warrenv1.StackRestore{}})},
		{"prepare", "have changed", false, put(statetest.StackVolume("shop", "new"), statetest.Copy("new", "n1"))},
		{"upload", "0 of 1 parts", false, func(_ *Runner, a *agent) bool { a.reports <- &warrenv1.BackupReport{Done: true}; return false }},
		{"upload", "a restore of the stack has canceled", false, func(r *Runner, _ *agent) bool { go r.Reserve(t.Context(), "shop"); return false }},
		{"capture", "node n1: disk on fire", true, func(_ *Runner, a *agent) bool {
			a.reports <- &warrenv1.BackupReport{Final: true}
			a.reports <- nil
			return false
		}},
	} {
		result, err := newRunner(func(r *Runner, a *agent, step string) bool {
			return step != c.step || a.purpose.GetParts()[0].GetRepository().GetName() != "db" || c.fault(r, a)
		}).BackUp(t.Context(), spec)
		if !strings.Contains(fmt.Sprint(err), c.want) || targets.IsFinal(err) != c.final || result.Froze != (c.step != "prepare") || records() != 1 {
			t.Errorf("got %v, %v and %d records, want %q", result, err, records(), c.want)
		}
	}

	late := statetest.Node("n1", capable, func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_UNKNOWN })
	statetest.Put(t, r.o.Store, emptied(), late)
	if result, err := r.BackUp(t.Context(), spec); !strings.Contains(fmt.Sprint(result.Backup.GetWarnings()), first.Backup.GetId()) {
		t.Errorf("got %v, %v, want a warning that names the backup with the lost data", result, err)
	}

	statetest.Put(t, r.o.Store, statetest.Node("n1", down))
	if plan := r.Plan(t.Context(), "shop"); len(plan.GetWarnings()) != 1 || plan.GetParts()[1].GetMethod() != warrenv1.BackupMethod_BACKUP_METHOD_COPY {
		t.Errorf("got the plan %v", plan)
	}
	release, _ := r.Reserve(t.Context(), "shop")
	defer release()
	if _, err := r.Reserve(t.Context(), "shop"); err == nil {
		t.Error("two restores have reserved the stack")
	}
	b, err := r.BeforeRestore(t.Context(), spec, nil, func(*warrenv1.BackupProgress) {})
	if !b.GetBeforeRestore() || len(b.GetParts()) != 1 || b.GetParts()[0].GetMethod() != warrenv1.BackupMethod_BACKUP_METHOD_STOPPED {
		t.Errorf("got %v, %v, want only the data of n2", b, err)
	}
}
