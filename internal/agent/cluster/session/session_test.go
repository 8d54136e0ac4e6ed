package session

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/agent/tasks/exec"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/rpc/flowcontrol"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// fakeAgent implements the interfaces that a session uses.
type fakeAgent struct {
	requests    Requests
	ca          *testCA
	holder      *pki.Holder
	fresh       chan struct{}
	directories chan *warrenv1.Directory
	addrs       []string

	collecting sync.Mutex // blocks Collect

	mu      sync.Mutex
	problem error // the problem that the session has reported last
	reports []*warrenv1.TaskReport
	unsent  []*warrenv1.TaskReport
	log     bytes.Buffer

	applied chan *warrenv1.Assignments
	ready   chan struct{}
	changed chan struct{}
	label   string
	reading chan context.Context
	network *fakeNetwork
	volumes *fakeVolumes
	images  Images // nil for an agent that does not report its images

	keptServices    []*warrenv1.KeptService // guarded by mu
	keptChanged     chan struct{}
	removedServices chan []string

	logins  Logins
	shared  SharedFiles
	ingress *fakeIngress
}

// fakeVolumes simulates the named volumes of a node. The tests access its fields only while no
// session uses them.
type fakeVolumes struct {
	list    []*warrenv1.Volume
	changed chan struct{}
	deleted chan []string
}

func (v *fakeVolumes) ListNamed() []*warrenv1.Volume { return v.list }
func (v *fakeVolumes) Changed() <-chan struct{}      { return v.changed }
func (v *fakeVolumes) Delete(ids []string)           { v.deleted <- ids }

func (v *fakeVolumes) Sizes(_ context.Context, ids []string) []*warrenv1.VolumeSize {
	return []*warrenv1.VolumeSize{{VolumeId: ids[0], SizeBytes: 42}}
}

func (v *fakeVolumes) ListWritten() []string { return nil }

func (v *fakeVolumes) FindWrites(_ context.Context, ids []string) ([]string, error) { return ids, nil }

func (v *fakeVolumes) FindPaths(ctx context.Context, paths []string) (*warrenv1.MissingPaths, error) {
	return new(volumes.Store).FindPaths(ctx, paths)
}

func newFakeAgent(t *testing.T) *fakeAgent {
	t.Helper()
	ca := newTestCA(t)
	return &fakeAgent{
		ca: ca, holder: pki.NewHolder(ca.member(t, warrenv1.Role_ROLE_AGENT)),
		fresh: make(chan struct{}), directories: make(chan *warrenv1.Directory, 16),
		applied:     make(chan *warrenv1.Assignments, 16),
		ready:       make(chan struct{}, 1),
		changed:     make(chan struct{}, 1),
		reading:     make(chan context.Context, 256),
		network:     newFakeNetwork(),
		ingress:     &fakeIngress{received: make(chan *warrenv1.SharedFiles, 1)},
		keptChanged: make(chan struct{}, 1), removedServices: make(chan []string, 1),
		volumes: &fakeVolumes{changed: make(chan struct{}, 1), deleted: make(chan []string, 1)},
	}
}

// NodeID returns the name in the agent's certificate.
func (a *fakeAgent) NodeID() string { return a.holder.Get().Identity().Name }

// Addrs implements Managers.
func (a *fakeAgent) Addrs() []string { return a.addrs }

// ApplyDirectory implements Managers.
func (a *fakeAgent) ApplyDirectory(d *warrenv1.Directory, _ string) { a.directories <- d }

func (a *fakeAgent) notify(_ string, problem error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.problem = problem
}

func (*fakeAgent) TryTask(context.Context, *warrenv1.Assignment, func(string)) error { return nil }

func (a *fakeAgent) Apply(assignments *warrenv1.Assignments) { a.applied <- assignments }

func (a *fakeAgent) Ready() <-chan struct{} { return a.ready }

func (a *fakeAgent) Rewind() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.unsent = a.reports
	a.wake()
}

func (a *fakeAgent) Take(limit int) []*warrenv1.TaskReport {
	a.mu.Lock()
	defer a.mu.Unlock()
	n := min(limit, len(a.unsent))
	taken := a.unsent[:n]
	if a.unsent = a.unsent[n:]; len(a.unsent) > 0 {
		a.wake()
	}
	return taken
}

func (a *fakeAgent) report(task string) { a.reportStatus(task, &warrenv1.TaskStatus{}) }

func (a *fakeAgent) reportStatus(task string, status *warrenv1.TaskStatus) {
	a.mu.Lock()
	defer a.mu.Unlock()
	report := &warrenv1.TaskReport{TaskId: task, Status: status}
	a.reports, a.unsent = append(a.reports, report), append(a.unsent, report)
	a.wake()
}

func (a *fakeAgent) wake() {
	select {
	case a.ready <- struct{}{}:
	default:
	}
}

func (a *fakeAgent) Collect(context.Context) *warrenv1.NodeFacts {
	a.collecting.Lock()
	defer a.collecting.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	return &warrenv1.NodeFacts{Hostname: "host", OsName: a.label}
}

func (a *fakeAgent) Changed() <-chan struct{} { return a.changed }

// Read implements Logs: it emits two lines, and then waits if the logs are followed.
func (a *fakeAgent) Read(ctx context.Context, task string, selection *warrenv1.LogSelection, emit func([]*warrenv1.LogLine, bool) error) error {
	if task == "unknown" {
		return errors.New("no output of task unknown is kept on this node")
	}
	lines := []*warrenv1.LogLine{{TaskId: task, Line: []byte("one")}, {TaskId: task, Line: []byte("two")}}
	if err := emit(lines, true); err != nil {
		return err
	}
	if !selection.GetFollow() {
		return nil
	}
	a.reading <- ctx
	<-ctx.Done()
	return ctx.Err()
}

// ReadKept implements Logs.
func (a *fakeAgent) ReadKept(_ context.Context, service string, _ *warrenv1.LogSelection, emit func([]*warrenv1.LogLine, bool) error) error {
	return emit([]*warrenv1.LogLine{{TaskId: "t", TaskName: service + ".1", Line: []byte("kept")}}, true)
}

// KeptServices implements Logs.
func (a *fakeAgent) KeptServices() []*warrenv1.KeptService {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.keptServices
}

// KeptChanged implements Logs.
func (a *fakeAgent) KeptChanged() <-chan struct{} { return a.keptChanged }

// ServicesRemoved implements Logs.
func (a *fakeAgent) ServicesRemoved(ids []string) error {
	a.removedServices <- ids
	return nil
}

// keep changes the list of services with kept output.
func (a *fakeAgent) keep(services ...*warrenv1.KeptService) {
	a.mu.Lock()
	a.keptServices = services
	a.mu.Unlock()
	a.keptChanged <- struct{}{}
}

func (a *fakeAgent) Write(p []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.log.Write(p)
}

func (a *fakeAgent) logged() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.log.String()
}

// attend runs the agent until the test ends or the returned function is called.
func attend(t *testing.T, a *fakeAgent, managers ...string) (leave func()) {
	t.Helper()
	end := attendUntil(t, a, managers...)
	return func() { end(nil) }
}

func (a *fakeAgent) options() Options {
	return Options{Managers: a, Instance: "instance", NodeID: a.NodeID(), ClusterID: "cluster", TLS: a.holder.ClientConfig, Reopen: a.fresh, Requests: a.requests,
		Tasks: a, Secrets: fakeSecrets{}, Reports: a, Facts: a, Logs: a, Network: a.network, Resources: fakeResources{}, Volumes: a.volumes, Images: a.images, Exec: fakeExec{connected: a.reading}, Logins: &a.logins, SharedFiles: &a.shared, Ingress: a.ingress, OnChange: a.notify, Logger: slog.New(slog.NewTextHandler(a, nil))}
}

type fakeSecrets struct{}

func (fakeSecrets) Receive(*warrenv1.SecretValues)    {}
func (fakeSecrets) Configure(warrenv1.SecretsOnNodes) {}

// attendUntil is like attend, but the returned function takes the cause with which it cancels the
// agent's context.
func attendUntil(t *testing.T, a *fakeAgent, managers ...string) (end func(why error)) {
	t.Helper()
	a.addrs = managers
	ctx, cancel := context.WithCancelCause(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = Run(ctx, a.options()) // ends with ctx
	}()
	end = func(why error) {
		cancel(why)
		<-done
	}
	t.Cleanup(func() { end(nil) })
	return end
}

// next returns the next value of a channel. The test fails if no value arrives in time.
func next[T any](t *testing.T, from <-chan T, what string) T {
	t.Helper()
	select {
	case v, ok := <-from:
		if !ok {
			t.Fatalf("waiting for %s: the channel was closed", what)
		}
		return v
	case <-time.After(15 * time.Second):
		t.Fatalf("no %s within 15 seconds", what)
		panic("unreachable")
	}
}

func untilClosed[T any](t *testing.T, from <-chan T, what string) {
	t.Helper()
	timeout := time.After(15 * time.Second)
	for {
		select {
		case _, ok := <-from:
			if !ok {
				return
			}
		case <-timeout:
			t.Fatalf("%s did not end within 15 seconds", what)
		}
	}
}

func TestSessionAssignmentsAndStatusReports(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	a.report("before")
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if s.hello.GetNodeId() != a.NodeID() || s.hello.GetFacts().GetHostname() != "host" || s.hello.GetClusterId() != "cluster" {
		t.Errorf("hello: %v", s.hello)
	}
	if r := next(t, s.heard, "report"); len(r.GetReport().GetTasks()) != 1 || r.GetReport().GetTasks()[0].GetTaskId() != "before" {
		t.Errorf("first report: %v", r)
	}
	if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Assignments{
		Assignments: &warrenv1.Assignments{Full: true, Removed: []string{"x"}},
	}}); err != nil {
		t.Fatal(err)
	}
	if got := next(t, a.applied, "assignments"); !got.GetFull() {
		t.Errorf("assignments: %v", got)
	}
	a.report("after")
	if r := next(t, s.heard, "report"); r.GetReport().GetTasks()[0].GetTaskId() != "after" {
		t.Errorf("second report: %v", r)
	}
}

// Managers that do not support volumes end the session if they receive a report about volumes.
func TestManagerOfFirstReleaseReceivesNoVolumeReport(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour, released: true})
	a.volumes.list = []*warrenv1.Volume{{Meta: &warrenv1.Meta{Id: "v1"}}}
	a.volumes.changed <- struct{}{}
	a.report("task")
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if r := next(t, s.heard, "report"); r.GetReport() == nil {
		t.Errorf("got %v, want only the status report", r)
	}
}

func TestOnlyNodeWithVolumesReportsVolumes(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	a.report("task")
	leave := attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if r := next(t, s.heard, "report"); r.GetReport() == nil {
		t.Errorf("got %v, want the status report first", r)
	}
	leave()
	a.volumes.list = []*warrenv1.Volume{{Meta: &warrenv1.Meta{Id: "v1"}}}
	attend(t, a, m.addr)
	s = next(t, m.sessions, "session")
	if r := next(t, s.heard, "report"); len(r.GetVolumes().GetVolumes()) != 1 {
		t.Errorf("got %v, want the volumes first", r)
	}
}

func TestVolumeReportComesBeforeStatusOfItsTask(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	for range 20 { // both reports are ready: without a fixed order, the session would choose one at random
		a.volumes.changed <- struct{}{}
		a.report("task")
		if r := next(t, s.heard, "report"); r.GetVolumes() == nil {
			t.Fatalf("got %v, want the volumes first", r)
		}
		if r := next(t, s.heard, "report"); r.GetReport() == nil {
			t.Fatalf("got %v, want the status report", r)
		}
	}
	if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_DeleteVolumes{
		DeleteVolumes: &warrenv1.DeleteVolumes{VolumeIds: []string{"v1"}},
	}}); err != nil {
		t.Fatal(err)
	}
	if got := next(t, a.volumes.deleted, "deletion"); !slices.Equal(got, []string{"v1"}) {
		t.Errorf("got a request to delete %q", got)
	}
}

func TestManagerKnowsKeptOutput(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	web, db := &warrenv1.KeptService{ServiceId: "web"}, &warrenv1.KeptService{ServiceId: "db"}
	a.keep(web)
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if r := next(t, s.heard, "report").GetKeptOutput(); !r.GetFull() || len(r.GetServices()) != 1 {
		t.Errorf("got %v first, want all services", r)
	}
	a.keep(db)
	if r := next(t, s.heard, "report").GetKeptOutput(); r.GetFull() || r.GetServices()[0].GetServiceId() != "db" || !slices.Equal(r.GetDeleted(), []string{"web"}) {
		t.Errorf("got %v, want only the changes", r)
	}
	for i := range 20 { // both reports are ready: users must find the output of a task that has disappeared
		a.keep(db, &warrenv1.KeptService{ServiceId: strconv.Itoa(i)})
		a.report("task")
		if r := next(t, s.heard, "report"); r.GetKeptOutput() == nil {
			t.Fatalf("got %v, want the kept output first", r)
		}
		if r := next(t, s.heard, "report"); r.GetReport() == nil {
			t.Fatalf("got %v, want the status report", r)
		}
	}
	if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_RemovedServices{
		RemovedServices: &warrenv1.RemovedServices{ServiceIds: []string{"db"}},
	}}); err != nil {
		t.Fatal(err)
	}
	if got := next(t, a.removedServices, "removal"); !slices.Equal(got, []string{"db"}) {
		t.Errorf("got removed services %q", got)
	}
}

func TestManagerKnowsHeldImages(t *testing.T) {
	a := newFakeAgent(t)
	held := &fakeImages{changed: make(chan struct{}, 1), keep: make(chan *warrenv1.KeepImages, 1)}
	a.images = held
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	held.set() // the agent has listed its images, and has none
	if r := next(t, s.heard, "report").GetHeldImages(); r == nil || !r.GetFull() || len(r.GetImages()) != 0 {
		t.Errorf("got %v first, want an empty list", r)
	}
	many := make([]*warrenv1.HeldImage, 0, maxListed+1)
	for i := range maxListed + 1 {
		many = append(many, &warrenv1.HeldImage{Digest: strconv.Itoa(i)})
	}
	held.set(many...)
	for _, want := range []int{maxListed, 1} {
		if r := next(t, s.heard, "report").GetHeldImages(); r.GetFull() || len(r.GetImages()) != want || len(r.GetDeleted()) != 0 {
			t.Errorf("got %d images, want %d", len(r.GetImages()), want)
		}
	}
	held.set(append(many[2:], &warrenv1.HeldImage{Digest: "0", Names: []string{"app:1"}})...)
	if r := next(t, s.heard, "report").GetHeldImages(); r.GetFull() || len(r.GetImages()) != 1 || r.GetImages()[0].GetNames()[0] != "app:1" || !slices.Equal(r.GetDeleted(), []string{"1"}) {
		t.Errorf("got %v, want only the changes", r)
	}

	if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_KeepImages{
		KeepImages: &warrenv1.KeepImages{Images: []*warrenv1.KeepImage{{Image: "app@sha256:1"}}},
	}}); err != nil {
		t.Fatal(err)
	}
	if got := next(t, held.keep, "list"); got.GetImages()[0].GetImage() != "app@sha256:1" {
		t.Errorf("the node must keep %v", got)
	}
	held.mu.Lock()
	held.missing = []*warrenv1.MissingImage{{Digest: "sha256:1"}}
	held.mu.Unlock()
	held.changed <- struct{}{}
	if r := next(t, s.heard, "report").GetHeldImages(); len(r.GetMissing()) != 1 || len(r.GetImages()) != 0 {
		t.Errorf("got %v, want the missing image", r)
	}
}

// fakeImages implements Images.
type fakeImages struct {
	mu      sync.Mutex
	known   bool
	images  []*warrenv1.HeldImage
	missing []*warrenv1.MissingImage
	changed chan struct{}
	keep    chan *warrenv1.KeepImages
}

func (i *fakeImages) Held() ([]*warrenv1.HeldImage, []*warrenv1.MissingImage, bool) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.images, i.missing, i.known
}

func (i *fakeImages) Keep(images *warrenv1.KeepImages) { i.keep <- images }

func (i *fakeImages) HeldChanged() <-chan struct{} { return i.changed }

func (i *fakeImages) set(images ...*warrenv1.HeldImage) {
	i.mu.Lock()
	i.images, i.known = images, true
	i.mu.Unlock()
	i.changed <- struct{}{}
}

func TestReconnectSendsAllStatusReportsAgain(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	a.report("a")
	attend(t, a, m.addr)
	for range 2 {
		s := next(t, m.sessions, "session")
		if r := next(t, s.heard, "report"); len(r.GetReport().GetTasks()) != 1 {
			t.Errorf("report: %v", r)
		}
		s.hangUp()
	}
	next(t, m.sessions, "session")
}

// When a node reconnects, it reports all its tasks at once. The reports must be split into messages
// of a limited size.
func TestStatusReportMessagesHaveLimitedSize(t *testing.T) {
	const tasks = 3000 // 12 MB: a busy machine must send them before the timeout of a silent manager
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	text := strings.Repeat("x", 2<<10)
	for i := range tasks {
		a.reportStatus(strconv.Itoa(i), &warrenv1.TaskStatus{
			State: warrenv1.TaskState_TASK_STATE_FAILED, Error: text, Exit: &warrenv1.TaskExit{Code: 1, LastOutput: text},
		})
	}
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	reported := map[string]bool{}
	for len(reported) < tasks {
		message := next(t, s.heard, "report")
		if size := proto.Size(message); size > maxReportBytes+(64<<10) {
			t.Errorf("got a message of %d bytes, want at most %d", size, maxReportBytes)
		}
		for _, r := range message.GetReport().GetTasks() {
			if reported[r.GetTaskId()] {
				t.Fatalf("task %s was reported twice", r.GetTaskId())
			}
			reported[r.GetTaskId()] = true
		}
	}
}

func TestStatusReportsAreSplitIntoMessagesBySize(t *testing.T) {
	report := func(size int) *warrenv1.TaskReport {
		return &warrenv1.TaskReport{Status: &warrenv1.TaskStatus{Error: strings.Repeat("x", size)}}
	}
	small, half, huge := report(1), report(maxReportBytes/2), report(2*maxReportBytes)
	for name, c := range map[string]struct {
		reports []*warrenv1.TaskReport
		want    []int
	}{
		"none":           {nil, nil},
		"small ones":     {[]*warrenv1.TaskReport{small, small, small}, []int{3}},
		"too much":       {[]*warrenv1.TaskReport{half, small, half, small, small}, []int{2, 3}},
		"one by itself":  {[]*warrenv1.TaskReport{huge}, []int{1}},
		"one among them": {[]*warrenv1.TaskReport{small, huge, small}, []int{1, 1, 1}},
	} {
		var got []int
		var all []*warrenv1.TaskReport
		for piece := range batches(c.reports) {
			got, all = append(got, len(piece)), append(all, piece...)
		}
		if !slices.Equal(got, c.want) || !slices.Equal(all, c.reports) {
			t.Errorf("%s: pieces of %v reports, want %v", name, got, c.want)
		}
	}
}

func TestAgentSkipsUnreachableManager(t *testing.T) {
	down, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	down.Close()
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, down.Addr().String(), m.addr)
	next(t, m.sessions, "session")
}

func TestManagerSetsHeartbeatInterval(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: 10 * time.Millisecond})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	for range 5 {
		next(t, s.beats, "heartbeat")
	}
}

func TestSlowFactsDoNotDelayHeartbeats(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: 10 * time.Millisecond})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	a.collecting.Lock()
	defer a.collecting.Unlock()
	a.changed <- struct{}{}
	for range len(s.beats) + 20 {
		next(t, s.beats, "heartbeat")
	}
}

func TestAgentReconnectsIfManagerSilent(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: 10 * time.Millisecond, mute: true})
	attend(t, a, m.addr)
	next(t, m.sessions, "session")
	next(t, m.sessions, "another session")
}

func TestAgentSendsGoodbyeOnShutdown(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	leave := attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	leave()
	for message := range s.heard {
		if message.GetGoodbye() != nil {
			return
		}
	}
	t.Error("got no goodbye")
}

// The managers warn people when a disk is almost full.
func TestFactsWithFullerDiskAreSent(t *testing.T) {
	before := &warrenv1.NodeFacts{DiskBytes: 1000, DiskFreeBytes: 500}
	if !equalFacts(&warrenv1.NodeFacts{DiskBytes: 1000, DiskFreeBytes: 495}, before) {
		t.Error("a small change is sent")
	}
	for _, free := range []uint64{480, 520} {
		if equalFacts(&warrenv1.NodeFacts{DiskBytes: 1000, DiskFreeBytes: free}, before) {
			t.Errorf("%d bytes are free, and this is not sent", free)
		}
	}
}

func TestOnlyChangedMachineFactsAreSent(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	for range 3 { // the third has room in the channel only after the first has been handled
		a.changed <- struct{}{}
	}
	a.report("a") // if the session had sent the facts, they would arrive before this report
	if first := next(t, s.heard, "message"); first.GetFacts() != nil {
		t.Errorf("got unchanged facts: %v", first)
	}
	a.mu.Lock()
	a.label = "new"
	a.mu.Unlock()
	a.changed <- struct{}{}
	if second := next(t, s.heard, "message"); second.GetFacts().GetOsName() != "new" {
		t.Errorf("got %v, want the changed facts", second)
	}
}

func TestConnectionErrorsExplainWhatToDo(t *testing.T) {
	unauthenticated := connect.NewError(connect.CodeUnauthenticated, "this machine was removed from the cluster")
	for name, c := range map[string]struct {
		manager *fakeManager
		want    string
	}{
		"the manager refuses":     {&fakeManager{refusal: connect.NewError(connect.CodeFailedPrecondition, "node of another cluster")}, "warrenctl cluster leave"},
		"the agent refuses":       {&fakeManager{cluster: "other"}, "the node is in cluster cluster, the manager in cluster other"},
		"another server answers":  {&fakeManager{authority: newTestCA(t)}, "was not issued by this cluster's CA"},
		"the node was removed":    {&fakeManager{refusal: unauthenticated}, "this machine was removed from the cluster"},
		"a copy of it runs":       {&fakeManager{refusal: connect.NewError(connect.CodeAborted, "another session")}, "copy of this one's --data-dir"},
		"it is no warren-manager": {&fakeManager{refusal: connect.NewError(connect.CodeUnimplemented, "what?")}, "warren-manager of this release"},
	} {
		t.Run(name, func(t *testing.T) {
			a := newFakeAgent(t)
			m := a.manager(t, c.manager)
			attend(t, a, m.addr)
			deadline := time.After(15 * time.Second)
			for {
				a.mu.Lock()
				problem := a.problem
				a.mu.Unlock()
				if problem != nil && strings.Contains(a.logged(), "cannot connect") { // logged after the problem is set
					if !strings.Contains(problem.Error(), c.want) {
						t.Errorf("got problem %q, want %q; log: %s", problem, c.want, a.logged())
					}
					return
				}
				select {
				case <-deadline:
					t.Fatal("no problem was reported")
				case <-time.After(5 * time.Millisecond):
				}
			}
		})
	}
}

func TestSessionIsReplacedAfterCertificateRenewal(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	a.report("a")
	attend(t, a, m.addr)
	first := next(t, m.sessions, "session")
	next(t, first.heard, "report")
	open(t, first, "stream", "task", true)
	r := next(t, m.relays, "relay")
	reading := next(t, a.reading, "reader")

	renewed := a.ca.member(t, warrenv1.Role_ROLE_AGENT)
	a.holder.Set(renewed)
	a.fresh <- struct{}{}
	second := next(t, m.sessions, "fresh session")
	if second.serial.Cmp(renewed.Certificate().SerialNumber) != 0 {
		t.Error("the new session uses the old certificate")
	}
	for message := range first.heard {
		if message.GetGoodbye() != nil {
			t.Error("the old session sent a goodbye")
		}
	}
	if report := next(t, second.heard, "report"); len(report.GetReport().GetTasks()) != 1 {
		t.Errorf("report: %v", report)
	}
	if reading.Err() != nil {
		t.Error("the open stream has ended")
	}
	r.hangUp()
	if logged := a.logged(); strings.Contains(logged, "broke") || strings.Contains(logged, "cannot") {
		t.Errorf("logged: %s", logged)
	}
}

func TestSessionReceivesManagerAddresses(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Directory{
		Directory: &warrenv1.Directory{Managers: []string{"a:1"}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	if d := next(t, a.directories, "directory"); !slices.Equal(d.GetManagers(), []string{"a:1"}) {
		t.Errorf("got %v", d)
	}
}

func TestAgentReconnectsToOtherManager(t *testing.T) {
	a := newFakeAgent(t)
	one, two := a.manager(t, &fakeManager{interval: time.Minute}), a.manager(t, &fakeManager{interval: time.Minute})
	attend(t, a, one.addr, two.addr)
	for range 2 {
		var s *managerSession
		var other *fakeManager
		select {
		case s = <-one.sessions:
			other = two
		case s = <-two.sessions:
			other = one
		}
		// A session that lasted longer than minSession counts as lost, not as a failed attempt to
		// connect.
		<-time.After(minSession + 100*time.Millisecond)
		s.hangUp()
		next(t, other.sessions, "session at the other manager").hangUp()
	}
}

// An attempt to connect to the lost manager can take seconds, while the other one becomes the leader.
func TestAgentAsksManagerAgainWhileLeadershipChanges(t *testing.T) {
	a := newFakeAgent(t)
	lost := a.manager(t, &fakeManager{interval: time.Second})
	other := a.manager(t, &fakeManager{refusal: connect.NewError(connect.CodeUnavailable, "not the leader")})
	attend(t, a, lost.addr, other.addr)
	s := next(t, lost.sessions, "session")
	<-time.After(minSession + 100*time.Millisecond)
	before := other.refused.Load()
	s.hangUp()
	next(t, lost.sessions, "second session")
	if got := other.refused.Load() - before; got < 2 || got > 1+maxRepeats {
		t.Errorf("the agent has asked the other manager %d times before it returned to the lost one", got)
	}
}

func TestAgentSendsGoodbyeWhenLeavingCluster(t *testing.T) {
	a := newFakeAgent(t)
	removed := connect.NewError(connect.CodeUnauthenticated, "the node was removed")
	m := a.manager(t, &fakeManager{interval: time.Hour, farewell: removed})
	end := attendUntil(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if s.hello.GetInstance() != "instance" || string(s.hello.GetPeersDigest()) != "known peers" || s.hello.GetServiceDigests()["web"] != 7 {
		t.Errorf("got hello %v, want the instance and the digest of the peers", s.hello)
	}
	end(ErrLeave)
	leaving := false
	for message := range s.heard {
		leaving = leaving || message.GetGoodbye().GetLeaving()
	}
	if !leaving {
		t.Error("got no goodbye of a node that leaves")
	}
	if len(m.sessions) > 0 {
		t.Error("the agent opened another session after its node was removed")
	}
}

// A manager of the first release expects a node to return after its goodbye, unless the node's
// session breaks.
func TestLeavingNodeDisconnectsFromOldManagerWithoutGoodbye(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour, endAfterGoodbye: true})
	end := attendUntil(t, a, m.addr)
	next(t, m.sessions, "session")
	end(ErrLeave)
	for message := range next(t, m.sessions, "another session").heard {
		t.Errorf("got %v, want a session that breaks without a message", message)
	}
}

// detailed returns an error of a manager with a detail.
func detailed(t *testing.T, detail proto.Message) error {
	t.Helper()
	converted, err := connectproto.NewErrorDetail(detail)
	if err != nil {
		t.Fatal(err)
	}
	return connect.NewError(connect.CodeUnauthenticated, "run some command").WithDetail(converted)
}

func TestAgentStopsConnectingIfRefusedForever(t *testing.T) {
	for name, detail := range map[string]func(Options) proto.Message{
		"copy":         func(Options) proto.Message { return &warrenv1.NodeCopy{Addr: "192.0.2.9"} },
		"removed node": func(o Options) proto.Message { return &warrenv1.NodeRemoved{ClusterId: o.ClusterID, NodeId: o.NodeID} },
	} {
		t.Run(name, func(t *testing.T) {
			a := newFakeAgent(t)
			m := a.manager(t, &fakeManager{refusal: detailed(t, detail(a.options()))})
			a.addrs = []string{m.addr}
			ended := make(chan error, 1)
			go func() { ended <- Run(t.Context(), a.options()) }()
			refused := new(RefusedError)
			if err := next(t, ended, "end of Run"); !errors.As(err, &refused) || refused.Error() != "run some command" {
				t.Errorf("got %v, want the managers' reason", err)
			}
		})
	}
}

// If the agent took one of these errors for the removal of its node, it would stop the tasks of a
// good node.
func TestOnlyRemovalOfThisNodeIsFinal(t *testing.T) {
	c := &client{Options: newFakeAgent(t).options()}
	for name, err := range map[string]error{
		"no answer":                    errors.New("connection refused"),
		"expired certificate":          connect.NewError(connect.CodeUnauthenticated, "the certificate has expired"),
		"manager of the first release": connect.NewError(connect.CodeUnauthenticated, "this machine was removed from the cluster"),
		"another node":                 detailed(t, &warrenv1.NodeRemoved{ClusterId: c.ClusterID, NodeId: "other"}),
		"another cluster":              detailed(t, &warrenv1.NodeRemoved{ClusterId: "other", NodeId: c.NodeID}),
	} {
		if refused := c.refusal(err); refused != nil {
			t.Errorf("%s: the agent stops its tasks", name)
		}
	}
}

func open(t *testing.T, s *managerSession, id, task string, follow bool) {
	t.Helper()
	err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_OpenStream{OpenStream: &warrenv1.OpenStream{
		StreamId: id,
		Purpose: &warrenv1.OpenStream_Logs{Logs: &warrenv1.LogsPurpose{
			TaskId: task, Selection: &warrenv1.LogSelection{Follow: follow},
		}},
	}}})
	if err != nil {
		t.Fatal(err)
	}
}

func TestLogStreamToManager(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	open(t, s, "stream", "task", false)
	r := next(t, m.relays, "relay")
	if first := next(t, r.heard, "first message"); first.GetStreamId() != "stream" {
		t.Errorf("first message: %v", first)
	}
	if second := next(t, r.heard, "second message"); len(second.GetLogs().GetLines()) != 2 || !second.GetLogs().GetCaughtUp() || second.GetStreamId() != "" {
		t.Errorf("second message: %v", second)
	}
	untilClosed(t, r.heard, "the relay")
}

// TestStreamStaysOpenForSlowUser sends the last data of a stream to a manager whose user reads
// slowly. The call must not end before the manager ends it, because the manager would lose this
// data.
func TestStreamStaysOpenForSlowUser(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour, slowUser: 6 * time.Second})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	open(t, s, "stream", "task", false)
	r := next(t, m.relays, "relay")
	next(t, r.heard, "first message")
	if second := next(t, r.heard, "second message"); len(second.GetLogs().GetLines()) != 2 {
		t.Errorf("second message: %v", second)
	}
	if err := next(t, r.ended, "end of the relay"); err != nil {
		t.Errorf("the agent has ended the call: %v", err)
	}
}

func TestManagerReceivesErrorOfLogStream(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	open(t, s, "stream", "unknown", false)
	r := next(t, m.relays, "relay")
	next(t, r.heard, "first message")
	if second := next(t, r.heard, "second message"); second.GetError() == "" {
		t.Errorf("second message: %v", second)
	}
}

func TestClosedLogStreamStopsReading(t *testing.T) {
	for name, end := range map[string]func(*managerSession, *managerRelay, func()){
		"the manager hangs up":  func(_ *managerSession, r *managerRelay, _ func()) { r.hangUp() },
		"the manager closes it": func(s *managerSession, _ *managerRelay, _ func()) { closeStream(s, "stream") },
		"the agent leaves":      func(_ *managerSession, _ *managerRelay, leave func()) { leave() },
	} {
		t.Run(name, func(t *testing.T) {
			a := newFakeAgent(t)
			m := a.manager(t, &fakeManager{interval: time.Hour})
			leave := attend(t, a, m.addr)
			s := next(t, m.sessions, "session")
			open(t, s, "stream", "task", true)
			r := next(t, m.relays, "relay")
			reading := next(t, a.reading, "reader")
			end(s, r, leave)
			<-reading.Done()
		})
	}
}

func closeStream(s *managerSession, id string) {
	_ = s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_CloseStream{
		CloseStream: &warrenv1.CloseStream{StreamId: id},
	}})
}

func TestStreamConnectionPingsManager(t *testing.T) {
	c := newConnection("192.0.2.1:7443", nil, dialTimeout)
	defer c.close()
	if pings := c.transport.HTTP2; pings == nil || pings.SendPingTimeout <= 0 || pings.PingTimeout <= 0 {
		t.Errorf("the agent does not ping the manager of a stream: %+v", pings)
	}
}

// The task's program sends back what it receives, and the user begins to read only when nothing
// more can be sent.
func TestStreamLargeInBothDirections(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour})
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_OpenStream{OpenStream: &warrenv1.OpenStream{
		StreamId: "stream", Purpose: &warrenv1.OpenStream_Forward{Forward: &warrenv1.ForwardPurpose{Start: &warrenv1.ForwardStart{Port: echoPort}}},
	}}}); err != nil {
		t.Fatal(err)
	}
	r := next(t, m.relays, "relay")
	var allowed flowcontrol.Sender
	if first := next(t, r.heard, "first message"); first.GetReceiveLimit() == 0 {
		t.Errorf("the agent sets no limit: %v", first)
	} else {
		allowed.Raise(first.GetReceiveLimit())
	}
	const total, size = 20 * 32, 32 << 10 // 20 MiB
	data := make([]byte, size)
	_, _ = rand.Read(data) // cannot be compressed
	blocked := make(chan struct{})
	go func() {
		stop := sync.OnceFunc(func() { close(blocked) })
		for range total {
			message := &warrenv1.RelayResponse{Data: data}
			for wait := allowed.Take(headBytes + proto.Size(message)); wait != nil; wait = allowed.Take(headBytes + proto.Size(message)) {
				stop()
				<-wait
			}
			r.send <- message
		}
	}()
	<-blocked
	for received := 0; received < total; {
		message := next(t, r.heard, "data")
		allowed.Raise(message.GetReceiveLimit())
		if len(message.GetPort().GetData()) == size {
			received++
		}
	}
}

func TestLimitOfOpenStreamsToManager(t *testing.T) {
	a := newFakeAgent(t)
	m := a.manager(t, &fakeManager{interval: time.Hour, slowUser: time.Hour}) // streams stay open
	attend(t, a, m.addr)
	s := next(t, m.sessions, "session")
	// Open pages of the dashboard must not block other streams, such as a shell.
	for _, kind := range []struct {
		limit int
		open  *warrenv1.OpenStream
	}{
		{maxUsages, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Usage{Usage: &warrenv1.UsagePurpose{}}}},
		{maxStreams, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Disk{Disk: &warrenv1.DiskPurpose{}}}},
	} {
		for i := range kind.limit + 1 {
			open := proto.CloneOf(kind.open)
			open.StreamId = fmt.Sprintf("%T %d", open.GetPurpose(), i)
			if err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_OpenStream{OpenStream: open}}); err != nil {
				t.Fatal(err)
			}
			r := next(t, m.relays, "relay")
			next(t, r.heard, "first message")
			second := next(t, r.heard, "second message")
			if refused := strings.Contains(second.GetError(), "too many streams"); refused != (i == kind.limit) {
				t.Fatalf("%s: %v", open.GetStreamId(), second)
			}
		}
	}
	// The outputs of tasks and connections to ports have limits of their own.
	open(t, s, "output", "task", true)
	next(t, a.reading, "reader")
	err := s.send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_OpenStream{OpenStream: &warrenv1.OpenStream{
		StreamId: "connection", Purpose: &warrenv1.OpenStream_Forward{Forward: &warrenv1.ForwardPurpose{TaskId: "task"}},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	next(t, a.reading, "connection")
}

// fakeExec serves connections to ports.
type fakeExec struct {
	otherStreams
	connected chan context.Context
}

type otherStreams = Exec // the field must not have the name of a method

// echoPort is the port of a program that sends back what it receives.
const echoPort = 7

func (e fakeExec) Forward(ctx context.Context, p *warrenv1.ForwardPurpose, stream exec.Stream) error {
	for p.GetStart().GetPort() == echoPort {
		m, err := stream.Receive(ctx)
		if err == nil {
			err = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Port{Port: &warrenv1.PortData{Data: m.GetData()}}})
		}
		if err != nil {
			return err
		}
	}
	e.connected <- ctx
	<-ctx.Done()
	return nil
}
