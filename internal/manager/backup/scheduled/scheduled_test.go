package scheduled

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const passphrase = "correct horse"

var started = time.Date(2026, 12, 20, 3, 0, 0, 0, time.UTC)

// scheduled returns a schedule whose run 17 is running.
func scheduled(name string, edits ...func(*warrenv1.Schedule)) *warrenv1.Schedule {
	s := &warrenv1.Schedule{
		Meta: &warrenv1.Meta{Id: name}, Spec: &warrenv1.ScheduleSpec{Name: name, Cron: "@daily"},
		Runs: []*warrenv1.ScheduleRun{{Number: 17, StartedAt: timestamppb.New(started), State: warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING}},
	}
	for _, edit := range edits {
		edit(s)
	}
	return s
}

func ofCluster(to string, keep uint32) func(*warrenv1.Schedule) {
	return func(s *warrenv1.Schedule) {
		s.Spec.Action = &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: &warrenv1.ScheduledBackup{To: to, Keep: keep, PassphraseSecret: "phrase"}}
	}
}

func ofVolume(to string) func(*warrenv1.Schedule) {
	return func(s *warrenv1.Schedule) {
		s.Spec.Action = &warrenv1.ScheduleSpec_VolumeBackup{VolumeBackup: &warrenv1.ScheduledVolumeBackup{
			Volume: "data", Stop: true, Backup: &warrenv1.ScheduledBackup{To: to, PassphraseSecret: "phrase"},
		}}
	}
}

// A fixture is a worker with a state in memory.
type fixture struct {
	*Worker
	t     *testing.T
	store *state.Store
}

func newFixture(t *testing.T, schedules ...*warrenv1.Schedule) *fixture {
	t.Helper()
	secret := func(name string) *warrenv1.Secret {
		return &warrenv1.Secret{
			Meta: &warrenv1.Meta{Id: specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)},
			Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SECRET, Name: name}, Versions: []*warrenv1.SecretVersion{{Number: 1}},
		}
	}
	objects := []state.Object{statetest.Cluster(), secret("phrase"), secret("s3"), &statev1.Member{Meta: &warrenv1.Meta{Id: "m1"}, Hostname: "m1"}}
	for _, s := range schedules {
		objects = append(objects, s)
	}
	f := &fixture{t: t, store: statetest.New(t, objects...)}
	f.Worker = New(Options{
		Store: f.store, Proposer: statetest.NewProposer(f.store), Manager: func() string { return "m1" }, Logger: slog.New(slog.DiscardHandler),
		Secret: func(_ state.Snapshot, id string, _ uint64) ([]byte, error) {
			if strings.HasSuffix(id, "/s3") {
				return []byte(s3User + ":" + s3Password), nil
			}
			return []byte(passphrase + "\n"), nil
		},
		Cluster: func(w io.Writer, s state.Snapshot) error {
			return backupfile.Write(w, &statev1.BackupHeader{ClusterId: "cluster", Index: s.Index()}, s)
		},
	})
	f.work = 1
	return f
}

// run runs the worker until the first run of the schedule has ended, and returns this run.
func (f *fixture) run(name string) *warrenv1.ScheduleRun {
	f.t.Helper()
	ctx, cancel := context.WithCancel(f.t.Context())
	ended := make(chan error)
	go func() { ended <- f.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			f.t.Errorf("the worker ended with %v", err)
		}
	}()
	for {
		changed := f.store.Changed()
		if run := f.store.Snapshot().Schedule(name).GetRuns()[0]; !isRunning(run) {
			return run
		}
		<-changed
	}
}

func decrypted(t *testing.T, file []byte) []byte {
	t.Helper()
	content, encrypted, err := backupfile.Decrypt(bytes.NewReader(file), func() (string, error) { return passphrase, nil })
	if err != nil || !encrypted {
		t.Fatalf("encrypted: %v, %v", encrypted, err)
	}
	text, err := io.ReadAll(content)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func folderWith(t *testing.T, names ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, name := range names {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func contents(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestClusterBackupToFolder(t *testing.T) {
	foreign := []string{
		".nightly-20261219T030000Z-16-other.backup.123", "nightly-20261201T030000Z-1-other.backup", // of another cluster
		"nightly-2-20261201T030000Z-1-cluster.backup", "nightly-notes.txt",
	}
	slices.Sort(foreign)
	dir := folderWith(t, append(slices.Clone(foreign),
		"nightly-20261217T030000Z-14-cluster.backup", "nightly-20261218T030000Z-15-cluster.backup", "nightly-20261219T030000Z-16-cluster.backup",
		".nightly-20261220T030000Z-17-cluster.backup.456")...)
	run := newFixture(t, scheduled("nightly", ofCluster(dir, 2))).run("nightly")
	const name = "nightly-20261220T030000Z-17-cluster.backup"
	file, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE || run.GetFile() != dir+"/"+name ||
		run.GetSizeBytes() != int64(len(file)) || run.GetEndedAt() == nil || run.GetMessage() != "" {
		t.Errorf("the run is %v", run)
	}
	if c, err := backupfile.Check(bytes.NewReader(decrypted(t, file))); err != nil || c.Header.GetClusterId() != "cluster" {
		t.Errorf("the backup contains %v, %v", c, err)
	}
	want := append(slices.Clone(foreign), "nightly-20261219T030000Z-16-cluster.backup", name)
	slices.Sort(want)
	if got := contents(t, dir); !slices.Equal(got, want) {
		t.Errorf("the folder contains\n%s, want\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// The leader fails after it has completed a file and before it has recorded the result. The next
// leader must not write the file again.
func TestNextLeaderKeepsCompletedBackupFile(t *testing.T) {
	dir := t.TempDir()
	run := newFixture(t, scheduled("nightly", ofCluster(dir, 0))).run("nightly")
	before, err := os.Stat(run.GetFile())
	if err != nil {
		t.Fatal(err)
	}
	next := newFixture(t, scheduled("nightly", ofCluster(dir, 0)))
	next.o.Cluster = func(io.Writer, state.Snapshot) error { return errors.New("written again") }
	again := next.run("nightly")
	if after, err := os.Stat(run.GetFile()); err != nil || !os.SameFile(before, after) || again.GetSizeBytes() != run.GetSizeBytes() {
		t.Errorf("the run of the next leader is %v, %v", again, err)
	}

	// The next leader writes a damaged file again.
	if err := os.Truncate(run.GetFile(), run.GetSizeBytes()-1); err != nil {
		t.Fatal(err)
	}
	if again := newFixture(t, scheduled("nightly", ofCluster(dir, 0))).run("nightly"); again.GetSizeBytes() < run.GetSizeBytes() {
		t.Errorf("the damaged file counts: %v", again)
	}
}

func TestVolumeBackupRetriedUntilNodeReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, scheduled("hourly", ofVolume(t.TempDir())))
		began, attempts := time.Now(), 0
		f.o.Volume = func(_ context.Context, req *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
			if attempts++; attempts < 4 {
				return refusal.Errorf(refusal.Away, "node n1 is down")
			}
			if message := f.store.Snapshot().Schedule("hourly").GetRuns()[0].GetMessage(); message != "trying again: node n1 is down" {
				t.Errorf("meanwhile, the message is %q", message)
			}
			if req.GetName() != "data" || !req.GetStop() {
				t.Errorf("got request %v", req)
			}
			return errors.Join(send(&warrenv1.BackUpVolumeResponse{Data: []byte("one ")}), send(&warrenv1.BackUpVolumeResponse{Data: []byte("two"), Done: true}))
		}
		run := f.run("hourly")
		if waited := time.Since(began); run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE || run.GetMessage() != "" || waited != 7*time.Second {
			t.Errorf("after %v, the run is %v", waited, run)
		}
		file, err := os.ReadFile(run.GetFile())
		if err != nil || string(decrypted(t, file)) != "one two" {
			t.Errorf("the file contains %q, %v", file, err)
		}
	})
}

// Two schedules stop the tasks of the same volume for their backups. The second one waits until the
// first one has uploaded its backup.
func TestVolumeBackupWaitsForOtherBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, scheduled("hourly", ofVolume(t.TempDir())))
		c := &warrenv1.VolumeCopy{
			Meta: &warrenv1.Meta{Id: state.VolumeCopyID("v1", "n1")}, VolumeId: "v1", VolumeName: "data", NodeId: "n1",
			Hold: &warrenv1.VolumeHold{Operation: warrenv1.VolumeOperation_VOLUME_OPERATION_BACKUP, Id: "other"},
		}
		statetest.Put(t, f.store, &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v1"}, Spec: &warrenv1.VolumeSpec{Name: "data"}}, c)
		began := time.Now()
		f.o.Volume = func(_ context.Context, _ *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
			if time.Since(began) < 3*time.Hour {
				return refusal.NotPossible("volume data is in use by another command")
			}
			return send(&warrenv1.BackUpVolumeResponse{Data: []byte("one"), Done: true})
		}
		if run := f.run("hourly"); run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE {
			t.Errorf("after %v, the run is %v", time.Since(began), run)
		}
	})
}

func TestBackupErrorsReportedInRun(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "missing")
	for name, c := range map[string]struct {
		edit   func(*warrenv1.Schedule)
		volume error
		want   string
	}{
		"missing folder": {ofCluster(missing, 0), nil, "manager m1: the folder " + missing + " does not exist"},
		"missing secret": {func(s *warrenv1.Schedule) {
			ofCluster(t.TempDir(), 0)(s)
			s.Spec.GetClusterBackup().PassphraseSecret = "lost"
		}, nil, "the secret lost does not exist"},
		"missing volume": {ofVolume(t.TempDir()), refusal.NotFound("no volume is named data"), "no volume is named data"},
		"lasting error":  {ofVolume(t.TempDir()), errors.New("node n1 is down"), "node n1 is down"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, scheduled("hourly", c.edit))
				f.o.Volume = func(context.Context, *warrenv1.BackUpVolumeRequest, func(*warrenv1.BackUpVolumeResponse) error) error {
					return c.volume
				}
				began := time.Now()
				run := f.run("hourly")
				if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED || !strings.HasPrefix(run.GetMessage(), c.want) || run.GetEndedAt() == nil {
					t.Errorf("the run is %v", run)
				}
				if waited := time.Since(began); (waited > time.Minute) != (name == "lasting error") || waited > retryTime {
					t.Errorf("it failed after %v", waited)
				}
			})
		})
	}
}

func TestStoppedBackupLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	f := newFixture(t, scheduled("hourly", ofVolume(dir)))
	reading, released := make(chan struct{}), make(chan struct{})
	f.o.Volume = func(ctx context.Context, _ *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
		defer close(released)
		if err := send(&warrenv1.BackUpVolumeResponse{Data: []byte("one")}); err != nil {
			return err
		}
		close(reading)
		<-ctx.Done()
		return ctx.Err()
	}
	go func() {
		<-reading
		s := f.store.Snapshot().Schedule("hourly")
		statetest.Put(t, f.store, scheduled("hourly", ofVolume(dir), func(stopped *warrenv1.Schedule) {
			stopped.Meta.Version = s.GetMeta().GetVersion()
			stopped.Runs[0].State = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED
		}))
	}()
	if run := f.run("hourly"); run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED || run.GetFile() != "" {
		t.Errorf("the run is %v", run)
	}
	<-released
	if left := contents(t, dir); len(left) > 0 {
		t.Errorf("the folder contains %v", left)
	}
}

// stuck is a target on a file server that does not answer.
type stuck struct {
	target
	forever chan struct{}
}

func (s stuck) Close() {}

func (s stuck) List(context.Context, string) ([]targets.File, error) { return nil, nil }

func (s stuck) Write(_ context.Context, _ string, from io.Reader, _ func() int64, _ func(io.Reader) error) error {
	_, _ = io.CopyN(io.Discard, from, 1<<10) // more than the header of the encryption
	<-s.forever
	return nil
}

// Tasks that were stopped for the backup must start again, even if the file server never answers.
func TestTasksStartAgainIfFileServerHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, scheduled("hourly", ofVolume("/mnt")))
		server := stuck{forever: make(chan struct{})}
		defer close(server.forever)
		f.open = func(state.Snapshot, *warrenv1.ScheduledBackup) (target, error) { return server, nil }
		began := time.Now()
		var released time.Duration
		f.o.Volume = func(_ context.Context, _ *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error {
			defer func() { released = time.Since(began) }()
			time.Sleep(time.Hour) // until the tasks have stopped
			for {
				if err := send(&warrenv1.BackUpVolumeResponse{Data: make([]byte, 1<<20)}); err != nil {
					return err
				}
			}
		}
		run := f.run("hourly")
		if run.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED || run.GetMessage() != errStalled.Error() {
			t.Errorf("the run is %v", run)
		}
		synctest.Wait() // until the last line of Volume has run
		if released != time.Hour+stallTime {
			t.Errorf("the tasks could start again after %v", released)
		}
	})
}

// The node of a volume was lost twice. The last backups of the lost copies stay, however many
// backups of the new copy follow.
func TestLastBackupOfLostCopyIsKept(t *testing.T) {
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	n := namesOf(s, scheduled("a", ofVolume("/")).GetSpec(), &warrenv1.VolumeCopy{DataId: "third234567"})
	name := func(day, data string) string {
		return "a-202612" + day + "T030000Z-1" + data + "-cluster-data.tar.zst.age"
	}
	files := []string{
		name("01", ""), name("02", ""), // of a manager that did not record the data
		name("03", "-second23"), name("04", "-second23"),
		name("05", "-third234"), name("06", "-third234"),
	}
	latest := n.of(&warrenv1.ScheduleRun{Number: 1, StartedAt: timestamppb.New(time.Date(2026, 12, 7, 3, 0, 0, 0, time.UTC))})
	if latest != name("07", "-third234") {
		t.Errorf("got the name %s", latest)
	}
	if got, want := n.outdated(files, latest, 2), []string{name("01", ""), name("03", "-second23"), name("05", "-third234")}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOldestBackupsSelectedForDeletion(t *testing.T) {
	s := statetest.New(t, statetest.Cluster()).Snapshot()
	n := namesOf(s, scheduled("a", ofVolume("/")).GetSpec(), nil)
	name := func(day string) string { return "a-202612" + day + "T030000Z-1-cluster-data.tar.zst.age" }
	files := []string{name("09"), name("07"), name("08"), "a-20261201T030000Z-1-cluster.backup", "a-20261201T030000Z-1-cluster-other.tar.zst.age", "notes"}
	for _, c := range []struct {
		latest string
		keep   int
		want   []string
	}{
		{name("10"), 1, []string{name("07"), name("08"), name("09")}},
		{name("10"), 3, []string{name("07")}},
		{name("10"), 4, nil},
		{name("10"), 100, nil},
		{name("01"), 2, []string{name("07"), name("08")}}, // the clock was set back
		{name("07"), 1, []string{name("08"), name("09")}},
	} {
		if got := n.outdated(files, c.latest, c.keep); !slices.Equal(got, c.want) {
			t.Errorf("with the latest %s, keep %d: got %q", c.latest, c.keep, got)
		}
	}
}
