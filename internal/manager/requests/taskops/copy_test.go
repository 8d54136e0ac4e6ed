package taskops_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// serveAccess is an agent that has one file and one port. It counts the bytes of the files that it
// receives. Data that it receives on the port is sent back.
func serveAccess(ask *warrenv1.OpenStream, stream AgentStream) {
	files := func(m *warrenv1.FilesData) {
		_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Files{Files: m}})
	}
	port := func(m *warrenv1.PortData) {
		_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Port{Port: m}})
	}
	switch {
	case ask.GetReadFiles() != nil:
		files(&warrenv1.FilesData{Data: []byte("content"), ReadBytes: 7})
		files(&warrenv1.FilesData{Done: true})
		return
	case ask.GetForward() != nil:
		port(&warrenv1.PortData{})
	}
	received := int64(0)
	for {
		m, err := stream.Receive()
		if err != nil {
			return
		}
		received += int64(len(m.GetData()))
		if ask.GetForward() != nil {
			port(&warrenv1.PortData{Data: m.GetData(), End: m.GetDone()})
		}
		if m.GetDone() {
			files(&warrenv1.FilesData{Files: 1, ReadBytes: received, Done: true})
			return
		}
	}
}

func TestAuditLogContainsPathAndPortOfAccess(t *testing.T) {
	task := &warrenv1.Task{
		Meta: &warrenv1.Meta{Id: "t1"}, ServiceId: "web", ServiceName: "web", Slot: 1, NodeId: FirstNode,
		Status: &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_RUNNING}, Desired: warrenv1.DesiredState_DESIRED_STATE_RUNNING,
	}
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), statetest.Replicated("web", 1), task)
	r.Agent(FirstNode, "n1", serveAccess)
	client := warrenv1connect.NewExecServiceClient(rpc.NewClient(r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga")), r.URL()))

	from, err := rpctest.Read(client.CopyFromTask(t.Context(), &warrenv1.CopyFromTaskRequest{Task: "web.1", Path: "/etc/one"}))
	if err != nil || !from.Receive() || string(from.Msg().GetData()) != "content" || !from.Receive() || !from.Msg().GetDone() || from.Receive() {
		t.Errorf("received %v, %v, %v", from.Msg(), from.Err(), err)
	}
	to, err := client.CopyToTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []*warrenv1.CopyToTaskRequest{{Start: &warrenv1.CopyToStart{Task: "web", Path: "/etc/two"}}, {Data: []byte("secret")}, {Done: true}} {
		if err := to.Send(m); err != nil {
			t.Fatal(err)
		}
	}
	if res, err := to.CloseAndReceive(); err != nil || res.GetFiles() != 1 || res.GetSizeBytes() != 6 {
		t.Errorf("received %v, %v", res, err)
	}
	unfinished, err := client.CopyToTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	_ = unfinished.Send(&warrenv1.CopyToTaskRequest{Start: &warrenv1.CopyToStart{Task: "web", Path: "/x"}})
	_, err = unfinished.CloseAndReceive()
	Refused(t, err, connect.CodeInvalidArgument, "the archive is incomplete")

	port, err := client.ForwardPort(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []*warrenv1.ForwardPortRequest{
		{Start: &warrenv1.ForwardStart{Task: "web", Port: 53, Protocol: warrenv1.Protocol_PROTOCOL_UDP}}, {Data: []byte("secret")}, {End: true},
	} {
		if err := port.Send(m); err != nil {
			t.Fatal(err)
		}
	}
	if m, err := port.Receive(); err != nil || m.GetConnected().GetTaskName() != "web.1" || m.GetConnected().GetNode() != "n1" {
		t.Errorf("received %v, %v", m, err)
	}
	if m, err := port.Receive(); err != nil || string(m.GetData()) != "secret" {
		t.Errorf("received %v, %v", m, err)
	}
	for err == nil || connect.CodeOf(err) == connect.CodeInvalidArgument {
		_, err = port.Receive()
	}
	text := r.Audit.String()
	for _, want := range []string{`"object":"web.1","path":"/etc/one"`, `"object":"web","path":"/etc/two"`, `"object":"web","port":"53/udp"`, `"rpc":"ExecService/ForwardPort","outcome":"started"`} {
		if !strings.Contains(text, want) {
			t.Errorf("the audit log does not contain %s:\n%s", want, text)
		}
	}
	if strings.Contains(text, "secret") {
		t.Errorf("the audit log has content:\n%s", text)
	}
}

func TestCopyToEndedTaskFailsWithoutFurtherInput(t *testing.T) {
	r := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1), statetest.Replicated("web", 1), statetest.Task("t1", "web", 1, FirstNode))
	r.Agent(FirstNode, "n1", func(_ *warrenv1.OpenStream, stream AgentStream) {
		_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Error{Error: "the task's program has ended"}})
	})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	to, err := rpc.NewClient(r.Locally(nil), "http://manager").CallClientStream(ctx, connect.Spec{
		StreamType: connect.StreamTypeClient, Procedure: warrenv1connect.ExecServiceCopyToTaskProcedure,
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := to.Send(&warrenv1.CopyToTaskRequest{Start: &warrenv1.CopyToStart{Task: "web.1", Path: "/x"}}); err != nil {
		t.Fatal(err)
	}
	Refused(t, to.Receive(&warrenv1.CopyToTaskResponse{}), connect.CodeFailedPrecondition, "the task's program has ended")
}
