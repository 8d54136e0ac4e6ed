package taskops_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

type execStream = warrenv1connect.ExecServiceExecTaskClientStream

// startEcho runs the agent's program and returns its stream.
func startEcho(t *testing.T, client warrenv1connect.ExecServiceClient) execStream {
	t.Helper()
	stream, err := client.ExecTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	start := &warrenv1.ExecStart{Task: "web", Command: []string{"psql", "-c", "select 1"}, User: "postgres", DebugImage: "tools:1", Stdin: true}
	if err := stream.Send(&warrenv1.ExecTaskRequest{Start: start}); err != nil {
		t.Fatal(err)
	}
	m, err := stream.Receive()
	if started := m.GetOutput().GetStarted(); err != nil || started.GetTaskName() != "web.1" || started.GetNode() != "n1" || started.GetTaskId() != "t1" {
		t.Fatalf("received %v, %v", m, err)
	}
	return stream
}

func sendInput(t *testing.T, stream execStream, in *warrenv1.ProgramInput) {
	t.Helper()
	if err := stream.Send(&warrenv1.ExecTaskRequest{Input: in}); err != nil {
		t.Fatal(err)
	}
}

func TestExecStreamsInBothDirections(t *testing.T) {
	r, _ := ExecRealm(t)
	stream := startEcho(t, warrenv1connect.NewExecServiceClient(rpc.NewClient(r.Locally(nil), "http://manager")))
	for _, text := range []string{"one", "two"} { // each answer arrives before the next input is sent
		sendInput(t, stream, &warrenv1.ProgramInput{Data: []byte(text)})
		if m, err := stream.Receive(); err != nil || string(m.GetOutput().GetStdout()) != text {
			t.Fatalf("received %v, %v", m, err)
		}
	}
	sendInput(t, stream, &warrenv1.ProgramInput{End: true})
	if m, err := stream.Receive(); err != nil || m.GetOutput().GetEnded().GetCode() != 3 {
		t.Fatalf("received %v, %v", m, err)
	}
	if _, err := stream.Receive(); !errors.Is(err, io.EOF) {
		t.Errorf("the end of the stream is %v", err)
	}
}

func TestExecEndsWhenUserOrTaskRemoved(t *testing.T) {
	for name, c := range map[string]struct {
		remove func(*state.Transaction, state.Snapshot)
		code   connect.Code
		want   string
	}{
		"user": {func(t *state.Transaction, s state.Snapshot) { t.Delete(s.User("olga")) }, connect.CodeUnauthenticated, "does not exist any more"},
		"task": {func(t *state.Transaction, s state.Snapshot) { t.Delete(s.Task("t1")) }, connect.CodeFailedPrecondition, "the task was removed"},
	} {
		t.Run(name, func(t *testing.T) {
			r, ended := ExecRealm(t)
			olga := r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga"))
			stream := startEcho(t, warrenv1connect.NewExecServiceClient(rpc.NewClient(olga, r.URL())))
			r.Write(c.remove)
			_, err := stream.Receive()
			Refused(t, err, c.code, c.want)
			select {
			case <-ended:
			case <-time.After(10 * time.Second):
				t.Error("the agent's stream has not ended")
			}
		})
	}
}

func TestExecRefusedForViewers(t *testing.T) {
	r, _ := ExecRealm(t)
	viewer := r.OverTLS(r.User(warrenv1.Role_ROLE_VIEWER, "vera"))
	stream, err := warrenv1connect.NewExecServiceClient(rpc.NewClient(viewer, r.URL())).ExecTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = stream.Send(&warrenv1.ExecTaskRequest{Start: &warrenv1.ExecStart{Task: "web"}})
	_, err = stream.Receive()
	Refused(t, err, connect.CodePermissionDenied, "viewer", "operator")
}

// A service of another stack can have the id of a task as its name.
func TestStackUserEntersOnlyOwnTasks(t *testing.T) {
	r, _ := ExecRealm(t)
	other := statetest.Task("t2", "t1", 1, FirstNode)
	statetest.Put(t, r.Store, statetest.Replicated("t1", 1, InStack("blog")), other, statetest.Replicated("web", 1, InStack("shop")))
	clients := warrenv1connect.NewExecServiceClient(rpc.NewClient(r.OverTLS(r.User(StackOperator, "ci")), r.URL()))
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.User("ci"), func(u *warrenv1.User) { u.Stacks = []string{"shop"} })
	})
	startEcho(t, clients)
	exec, err := clients.ExecTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = exec.Send(&warrenv1.ExecTaskRequest{Start: &warrenv1.ExecStart{Task: "t1"}})
	_, err = exec.Receive()
	Refused(t, err, connect.CodePermissionDenied, "may only use stack shop, and not task t1")
	files, err := clients.CopyFromTask(t.Context(), &warrenv1.CopyFromTaskRequest{Task: "t1", Path: "/etc"})
	if err == nil {
		_, err = files.Receive()
	}
	Refused(t, err, connect.CodePermissionDenied, "not task t1")
}

func TestExecAuditedWithUserTaskAndCommand(t *testing.T) {
	r, _ := ExecRealm(t)
	olga := r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga"))
	stream := startEcho(t, warrenv1connect.NewExecServiceClient(rpc.NewClient(olga, r.URL())))
	sendInput(t, stream, &warrenv1.ProgramInput{Data: []byte("a password")})
	sendInput(t, stream, &warrenv1.ProgramInput{End: true})
	for err := error(nil); err == nil; {
		_, err = stream.Receive()
	}
	text := r.Audit.String()
	for _, want := range []string{`"outcome":"started"`, `"outcome":"ok"`, `"name":"olga"`, `"object":"web"`, `"command":"psql -c \"select 1\""`, `"user":"postgres"`, `"image":"tools:1"`, `"id":"t1"`} {
		if !strings.Contains(text, want) {
			t.Errorf("the audit log does not contain %s:\n%s", want, text)
		}
	}
	if strings.Contains(text, "a password") {
		t.Errorf("the audit log contains the input:\n%s", text)
	}
}

// The managers may delete the task of a finished job before its user has received the last output.
func TestAttachContinuesAfterTaskRemoved(t *testing.T) {
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), statetest.Replicated("web", 1), statetest.Task("t1", "web", 1, FirstNode))
	r.Agent(FirstNode, "n1", func(ask *warrenv1.OpenStream, stream AgentStream) {
		say := func(m *warrenv1.ProgramOutput) {
			_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Program{Program: m}})
		}
		say(&warrenv1.ProgramOutput{Started: &warrenv1.ProgramStarted{}})
		if m, err := stream.Receive(); err == nil && ask.GetAttach().GetTaskId() == "t1" {
			say(&warrenv1.ProgramOutput{Stdout: m.GetInput().GetData()})
			say(&warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{Code: 3}})
		}
	})
	stream, err := warrenv1connect.NewExecServiceClient(rpc.NewClient(r.Locally(nil), "http://manager")).AttachTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&warrenv1.AttachTaskRequest{Start: &warrenv1.AttachStart{Task: "web.1", Stdin: true}}); err != nil {
		t.Fatal(err)
	}
	if m, err := stream.Receive(); err != nil || m.GetOutput().GetStarted().GetTaskName() != "web.1" {
		t.Fatalf("received %v, %v", m, err)
	}
	r.Write(func(t *state.Transaction, s state.Snapshot) { t.Delete(s.Task("t1")) })
	if err := stream.Send(&warrenv1.AttachTaskRequest{Input: &warrenv1.ProgramInput{Data: []byte("last")}}); err != nil {
		t.Fatal(err)
	}
	if m, err := stream.Receive(); err != nil || string(m.GetOutput().GetStdout()) != "last" {
		t.Errorf("received %v, %v", m, err)
	}
	if m, err := stream.Receive(); err != nil || m.GetOutput().GetEnded().GetCode() != 3 {
		t.Errorf("received %v, %v", m, err)
	}
}

func TestAttachExplainsDrainedNode(t *testing.T) {
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), statetest.Replicated("web", 1), statetest.Task("t1", "web", 1, FirstNode))
	r.Agent(FirstNode, "n1", func(_ *warrenv1.OpenStream, stream AgentStream) {
		say := func(m *warrenv1.ProgramOutput) {
			_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Program{Program: m}})
		}
		say(&warrenv1.ProgramOutput{Started: &warrenv1.ProgramStarted{}})
		if _, err := stream.Receive(); err == nil {
			say(&warrenv1.ProgramOutput{Ended: &warrenv1.ProgramEnded{}})
		}
	})
	stream, err := warrenv1connect.NewExecServiceClient(rpc.NewClient(r.Locally(nil), "http://manager")).AttachTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := stream.Send(&warrenv1.AttachTaskRequest{Start: &warrenv1.AttachStart{Task: "web.1", Stdin: true}}); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Receive(); err != nil {
		t.Fatal(err)
	}
	r.Write(func(t *state.Transaction, s state.Snapshot) {
		state.Update(t, s.Node(FirstNode), func(n *warrenv1.Node) { n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN })
		state.Update(t, s.Task("t1"), func(t *warrenv1.Task) { t.Desired = warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN })
	})
	if err := stream.Send(&warrenv1.AttachTaskRequest{Input: &warrenv1.ProgramInput{End: true}}); err != nil {
		t.Fatal(err)
	}
	m, err := stream.Receive()
	if end := m.GetOutput().GetEnded(); err != nil || end.GetCode() != 143 || !strings.HasPrefix(end.GetProblem(), "node n1 was drained") {
		t.Errorf("received %v, %v", m, err)
	}
}
