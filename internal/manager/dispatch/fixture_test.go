package dispatch

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// certificateEnd is the expiry time of the agents' certificates.
var certificateEnd = time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC)

// fixture is a dispatcher with a store but without raft. Tests run it in a synctest bubble.
type fixture struct {
	t        *testing.T
	store    *state.Store
	proposer *statetest.Proposer
	d        *Dispatcher
	stop     func() error // ends the leadership and returns the result of Run
	issuer   string       // of the agents' certificates
}

func newFixture(t *testing.T, objects ...state.Object) *fixture {
	return newFixtureWith(t, nil, objects...)
}

// newFixtureWith is like newFixture, but the dispatcher writes to the state with the proposer that
// wrap returns.
func newFixtureWith(t *testing.T, wrap func(state.Proposer) state.Proposer, objects ...state.Object) *fixture {
	t.Helper()
	store := statetest.New(t, withNodes(append([]state.Object{statetest.Cluster()}, objects...))...)
	r := &fixture{t: t, issuer: "ca", store: store, proposer: statetest.NewProposer(store)}
	var proposer state.Proposer = r.proposer
	if wrap != nil {
		proposer = wrap(proposer)
	}
	r.d = New(store, proposer, slog.New(slog.DiscardHandler))
	r.startLeading()
	t.Cleanup(func() { _ = r.stop() })
	return r
}

// withNodes adds a node in state unknown for each task whose node is not among the objects.
func withNodes(objects []state.Object) []state.Object {
	known := map[string]bool{"": true}
	for _, o := range objects {
		if n, ok := o.(*warrenv1.Node); ok {
			known[n.GetMeta().GetId()] = true
		}
	}
	for _, o := range slices.Clone(objects) {
		if t, ok := o.(*warrenv1.Task); ok && !known[t.GetNodeId()] {
			known[t.GetNodeId()] = true
			objects = append(objects, statetest.Node(t.GetNodeId(), func(n *warrenv1.Node) {
				n.Status.State = warrenv1.NodeState_NODE_STATE_UNKNOWN
			}))
		}
	}
	return objects
}

// startLeading makes the dispatcher serve sessions, as on a new leader, until stop is called.
func (r *fixture) startLeading() {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- r.d.Run(ctx) }()
	synctest.Wait()
	r.stop = func() error {
		cancel()
		err := <-ended
		ended <- err // so that later calls of stop return the same error
		return err
	}
}

func (r *fixture) node(id string) *warrenv1.Node { return r.store.Snapshot().Node(id) }

// edit changes a task in the state, in the same way as a control loop does.
func (r *fixture) edit(task string, f func(*warrenv1.Task)) {
	r.t.Helper()
	transaction := state.New(time.Now())
	state.Update(transaction, r.store.Snapshot().Task(task), f)
	statetest.Commit(r.t, r.proposer, transaction)
}

// agent is the agent's side of a session.
type agent struct {
	t    *testing.T
	node string
	out  chan *warrenv1.AttendRequest
	in   chan *warrenv1.AttendResponse
	// network receives the messages about the network, and the channel `in` receives all others.
	network chan *warrenv1.AttendResponse
	ctx     context.Context
	hangUp  context.CancelFunc
	done    chan struct{} // closed when the handler has returned err
	err     error
}

// Receive implements messageStream.
func (a *agent) Receive() (*warrenv1.AttendRequest, error) {
	select {
	case m := <-a.out:
		return m, nil
	case <-a.ctx.Done():
		return nil, io.ErrUnexpectedEOF
	case <-a.done:
		return nil, io.ErrClosedPipe
	}
}

// Send implements messageStream.
func (a *agent) Send(m *warrenv1.AttendResponse) error {
	in := a.in
	if m.GetNetwork() != nil || m.GetPeers() != nil || m.GetEndpoints() != nil {
		in = a.network
		sent, err := proto.Marshal(m) // parts of it may already be encoded
		if err != nil {
			return err
		}
		m = &warrenv1.AttendResponse{}
		if err := proto.Unmarshal(sent, m); err != nil {
			return err
		}
	}
	select {
	case in <- m:
		return nil
	case <-a.ctx.Done():
		return io.ErrUnexpectedEOF
	}
}

// dial opens a session as the agent of a node, and sends hello, its first message.
func (r *fixture) dial(node string, edits ...func(*warrenv1.Hello)) *agent {
	r.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	a := &agent{
		t: r.t, node: node, ctx: ctx, hangUp: cancel, done: make(chan struct{}),
		out: make(chan *warrenv1.AttendRequest), in: make(chan *warrenv1.AttendResponse, 64),
		network: make(chan *warrenv1.AttendResponse, 256),
	}
	who := caller.Caller{Addr: "192.0.2.1:5", Issuer: r.issuer, Expires: certificateEnd}
	go func() {
		a.err = r.d.attend(ctx, a, who)
		close(a.done)
	}()
	r.t.Cleanup(func() {
		a.hangUp()
		<-a.done
	})
	hello := &warrenv1.Hello{NodeId: node, Facts: statetest.Node(node).GetFacts()}
	for _, edit := range edits {
		edit(hello)
	}
	a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Hello{Hello: hello}})
	return a
}

// join is like dial, and also reads the welcome and an empty full set of assignments.
func (r *fixture) join(node string) *agent {
	r.t.Helper()
	a := r.dial(node)
	a.welcome()
	a.assignments()
	return a
}

func (a *agent) send(m *warrenv1.AttendRequest) {
	a.t.Helper()
	select {
	case a.out <- m:
	case <-a.done:
		a.t.Fatalf("the session ended early: %v", a.err)
	}
	synctest.Wait()
}

func (a *agent) heartbeat() {
	a.t.Helper()
	a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Heartbeat{Heartbeat: &warrenv1.Heartbeat{}}})
}

func (a *agent) goodbye() {
	a.t.Helper()
	a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Goodbye{Goodbye: &warrenv1.Goodbye{}}})
}

func (a *agent) report(reports ...*warrenv1.TaskReport) {
	a.t.Helper()
	a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Report{Report: &warrenv1.StatusReport{Tasks: reports}}})
}

// next returns the next message that the agent receives.
func (a *agent) next() *warrenv1.AttendResponse {
	a.t.Helper()
	select {
	case m := <-a.in:
		return m
	case <-a.done:
		a.t.Fatalf("the session ended early: %v", a.err)
		return nil
	}
}

func (a *agent) welcome() *warrenv1.Welcome {
	a.t.Helper()
	m := a.next()
	if m.GetWelcome() == nil {
		a.t.Fatalf("got %v, want a welcome", m)
	}
	return m.GetWelcome()
}

func (a *agent) assignments() *warrenv1.Assignments {
	a.t.Helper()
	m := a.next()
	if m.GetAssignments() == nil {
		a.t.Fatalf("got %v, want assignments", m)
	}
	return m.GetAssignments()
}

// expectNothing checks that no message is on its way to the agent.
func (a *agent) expectNothing() {
	a.t.Helper()
	synctest.Wait()
	select {
	case m := <-a.in:
		a.t.Fatalf("got message %v, want none", m)
	default:
	}
}

func taskReport(task string, attempt uint32, s warrenv1.TaskState, since time.Time, message string) *warrenv1.TaskReport {
	return &warrenv1.TaskReport{TaskId: task, Status: &warrenv1.TaskStatus{
		Attempt: attempt, State: s, Since: timestamppb.New(since), Message: message,
	}}
}
