package sets

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/archives/restic"
	"github.com/cuemby/warren/internal/manager/backup/targets/s3test"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/restictest"
)

const passphrase = "correct horse"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want an error with %q", err, text)
	}
}

// fixture is the leader of a cluster with a schedule for the stack shop.
type fixture struct {
	*Store
	t           *testing.T
	spec        *warrenv1.ScheduleSpec
	passphrases [2]string // the versions of the secret
	deposed     atomic.Bool
	stop        func()
}

// schedule keeps only the newest backup.
func schedule(name, to string) *warrenv1.ScheduleSpec {
	return &warrenv1.ScheduleSpec{Name: name, Action: &warrenv1.ScheduleSpec_StackBackup{StackBackup: &warrenv1.ScheduledStackBackup{
		Stack: "shop", Backup: &warrenv1.ScheduledBackup{To: to, PassphraseSecret: "phrase"},
		KeepWithin: durationpb.New(1), KeepDaily: new(uint32), KeepMonthly: new(uint32),
	}}}
}

func keepingAll(spec *warrenv1.ScheduleSpec) *warrenv1.ScheduleSpec {
	spec.GetStackBackup().KeepWithin = nil
	return spec
}

func newFixture(t *testing.T, cluster string, spec *warrenv1.ScheduleSpec) *fixture {
	objects := []state.Object{
		statetest.Cluster(func(c *warrenv1.Cluster) { c.Meta.Id = cluster }),
		&warrenv1.Schedule{Meta: &warrenv1.Meta{Id: spec.GetName()}, Spec: spec},
	}
	for _, name := range []string{"phrase", "s3"} {
		objects = append(objects, &warrenv1.Secret{
			Meta: &warrenv1.Meta{Id: specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)},
			Spec: &warrenv1.SecretSpec{Name: name}, Versions: []*warrenv1.SecretVersion{{Number: 1}, {Number: 2}},
		})
	}
	f := &fixture{t: t, spec: spec, passphrases: [2]string{"older", passphrase + "\n"}}
	f.Store = New(Options{
		Store: statetest.New(t, objects...), Manager: func() string { return "m1" }, Logger: slog.New(slog.NewTextHandler(t.Output(), nil)),
		Secret: func(_ state.Snapshot, id string, version uint64) ([]byte, error) {
			if strings.HasSuffix(id, "/s3") {
				return []byte(s3test.User + ":" + s3test.Password), nil
			}
			return []byte(f.passphrases[version-1]), nil
		},
		Leading: func(context.Context) error {
			if f.deposed.Load() {
				return errors.New("not the leader")
			}
			return nil
		},
	})
	ctx, cancel := context.WithCancel(t.Context())
	f.work, f.leadership = 1, ctx
	f.stop = func() {
		cancel()
		f.background.Wait()
	}
	t.Cleanup(f.stop)
	return f
}

func (f *fixture) begin() *Writer { return must(f.Begin(f.t.Context(), f.spec)) }

func record(at time.Time, parts ...*warrenv1.BackupPart) *warrenv1.StackBackup {
	return &warrenv1.StackBackup{Id: NewID(at), Stack: "shop", At: timestamppb.New(at), Parts: parts}
}

// save makes a backup without volumes, and waits for its prune.
func (f *fixture) save(at time.Time, content string) (b *warrenv1.StackBackup, note string) {
	defer f.background.Wait()
	w := f.begin()
	defer w.Close()
	b = record(at)
	b.Content = must(w.PutContent(f.t.Context(), []byte(content)))
	return b, must(w.Commit(f.t.Context(), b))
}

// content returns the content of the chosen backup.
func (f *fixture) content(choice *warrenv1.BackupChoice) (string, error) {
	b, err := f.Choose(f.t.Context(), "shop", choice)
	if err != nil {
		return "", err
	}
	defer b.Close()
	data, err := b.Content(f.t.Context())
	return string(data), err
}

func count(pattern ...string) int { return len(must(filepath.Glob(filepath.Join(pattern...)))) }

// node is the agent's end of a Stream.
type node struct {
	ctx    context.Context
	cancel context.CancelFunc
	sent   chan *warrenv1.BackupReport
	tunnel *restic.Tunnel
}

func newNode(t *testing.T) *node {
	n := &node{sent: make(chan *warrenv1.BackupReport)}
	n.ctx, n.cancel = context.WithCancel(t.Context())
	n.tunnel = restic.NewTunnel(func(data []byte) error { return n.report(&warrenv1.BackupReport{Data: data}) })
	context.AfterFunc(n.ctx, n.tunnel.Close)
	return n
}

func (n *node) report(r *warrenv1.BackupReport) error {
	select {
	case n.sent <- r:
		return nil
	case <-n.ctx.Done():
		return relay.ErrLost
	}
}

func (n *node) Receive(ctx context.Context) (*warrenv1.RelayRequest, error) {
	select {
	case r := <-n.sent:
		return &warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Backup{Backup: r}}, nil
	case <-n.ctx.Done():
	case <-ctx.Done():
	}
	return nil, relay.ErrLost
}

func (n *node) Send(_ context.Context, m *warrenv1.RelayResponse) error {
	n.tunnel.Deliver(m.GetData())
	return nil
}

func (n *node) Close() { n.cancel() }

// backUp lets the real restic of a node save dir/data.
func (f *fixture) backUp(n *node, dir string) (*warrenv1.StackBackup, error) {
	binary, ctx := restictest.Binary(f.t), f.t.Context()
	w := f.begin()
	defer w.Close()
	access, err := w.Repository(ctx, "shop_db")
	if err != nil {
		return nil, err
	}
	session := w.Serve(ctx, n, access)
	defer session.Close()
	agent := httptest.NewServer(must(n.tunnel.Proxy(n.ctx)))
	defer agent.Close()
	var output restic.Output
	cmd := exec.CommandContext(n.ctx, binary, "backup", "--json", "--no-cache", "--parent="+access.GetSnapshot(), "data")
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, output.Writer(), output.Writer()
	cmd.Env = []string{"RESTIC_REPOSITORY=rest:" + agent.URL + "/shop_db/", "RESTIC_PASSWORD=" + access.GetPassword()}
	if err := output.Err(cmd.Run()); err != nil && n.ctx.Err() == nil {
		return nil, err
	}
	n.report(&warrenv1.BackupReport{Done: true})
	if _, err := session.Receive(ctx); err != nil {
		return nil, err
	}
	b := record(time.Now(), &warrenv1.BackupPart{Repository: "shop_db", Snapshot: output.Summary().Snapshot})
	note, err := w.Commit(ctx, b)
	if note != "" {
		f.t.Error(note)
	}
	return b, err
}

// copied returns the contents and the targets of links that Copy returns from the newest backup.
func (f *fixture) copied(name string) (map[string]string, error) {
	b := must(f.Choose(f.t.Context(), "shop", nil))
	defer b.Close()
	var archive bytes.Buffer
	err := b.Copy(f.t.Context(), b.Record.GetParts()[0], name, &archive)
	files, entries := map[string]string{}, tar.NewReader(&archive)
	for h, _ := entries.Next(); h != nil; h, _ = entries.Next() {
		files[h.Name] = h.Linkname + string(must(io.ReadAll(entries)))
	}
	return files, err
}

func writeFile(name, content string) {
	os.MkdirAll(filepath.Dir(name), 0o700)
	must(0, os.WriteFile(name, []byte(content), 0o600))
}
