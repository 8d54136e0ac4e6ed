package dockerapi

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"

	"connectrpc.com/connect/v2"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// keptTask answers as if all tasks except the task "kept" were removed.
type keptTask struct {
	warrenv1connect.TaskServiceClient
}

func (keptTask) GetTask(_ context.Context, req *warrenv1.GetTaskRequest) (*warrenv1.GetTaskResponse, error) {
	if req.GetRef() != "kept" {
		return nil, connect.NewError(connect.CodeNotFound, "removed")
	}
	return &warrenv1.GetTaskResponse{Entry: &warrenv1.TaskEntry{Task: &warrenv1.Task{NodeId: "n", ServiceId: "s"}}}, nil
}

// `docker service logs` asks for the details of each line. It fails if a detail is missing, or if the task
// does not exist (cli/command/service/logs.go of docker/cli).
func TestLogDetailsLeaveOutRemovedTasks(t *testing.T) {
	h := &Handler{calls: api{tasks: keptTask{}}}
	const details = "com.docker.swarm.node.id=n,com.docker.swarm.service.id=s,com.docker.swarm.task.id=kept "
	for _, c := range []struct {
		query, task, want string
		found             bool
	}{{"details=1", "kept", details, true}, {"details=1", "removed", "", false}, {"", "removed", "", true}} {
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/services/web/logs?"+c.query, http.NoBody)
		if got, found := h.detailsOf(r, &warrenv1.LogLine{TaskId: c.task}, map[string]string{}); got != c.want || found != c.found {
			t.Errorf("%+v: got %q, %v", c, got, found)
		}
	}
}

func TestReadSocketHasOnlyLogsOfOwnNode(t *testing.T) {
	h := &Handler{calls: api{tasks: keptTask{}}}
	for _, c := range []struct {
		node, task string
		found      bool
	}{{"n", "kept", true}, {"other", "kept", false}, {"n", "removed", false}} {
		ctx := context.WithValue(context.WithValue(t.Context(), limitedKey{}, true), nodeKey{}, c.node)
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/services/web/logs", http.NoBody)
		if details, found := h.detailsOf(r, &warrenv1.LogLine{TaskId: c.task}, map[string]string{}); details != "" || found != c.found {
			t.Errorf("%+v: got %q, %v", c, details, found)
		}
	}
}
