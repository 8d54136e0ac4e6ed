package taskops_test

import (
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFindTaskBySlotOrNode(t *testing.T) {
	at := func(d time.Duration) func(*warrenv1.Task) {
		return func(task *warrenv1.Task) { task.Meta.CreatedAt = timestamppb.New(statetest.Epoch.Add(d)) }
	}
	s := Serve(t, statetest.Replicated("web", 2), statetest.Global("agent"), statetest.Node("n1.example"), statetest.Node("n2"),
		statetest.Task("old", "web", 1, "n2", at(0), statetest.In(warrenv1.TaskState_TASK_STATE_FAILED)), statetest.Task("new", "web", 1, "n2", at(time.Second)),
		statetest.Task("other", "web", 2, "n2"), statetest.Task("taken back", "web", 2, "n2", at(time.Second), statetest.In(warrenv1.TaskState_TASK_STATE_SHUTDOWN)), statetest.Task("a1", "agent", 0, "n1.example"), statetest.Task("a2", "agent", 0, "n2"))
	for ref, want := range map[string]string{"web.1": "new", "web.2": "other", "agent.n1.example": "a1", "agent.n2": "a2", "old": "old"} {
		if got := Must(s, s.Tasks.GetTask, &warrenv1.GetTaskRequest{Ref: ref}).GetEntry().GetTask().GetMeta().GetId(); got != want {
			t.Errorf("%s is %s, want %s", ref, got, want)
		}
	}
	_, err := Call(s, s.Tasks.GetTask, &warrenv1.GetTaskRequest{Ref: "web.3"})
	Refused(t, err, connect.CodeNotFound, "web.3", "warrenctl service ps web")
}

func TestListTasksSortedAndInPages(t *testing.T) {
	objects := []state.Object{statetest.Node("n1"), statetest.Node("n2"), statetest.Replicated("web", 2), statetest.Replicated("app", 1), statetest.Global("glob")}
	add := func(id, service string, slot uint32, node string, age int) {
		objects = append(objects, statetest.Task(id, service, slot, node, func(task *warrenv1.Task) {
			task.Meta.CreatedAt = timestamppb.New(statetest.Epoch.Add(-time.Duration(age) * time.Second))
		}))
	}
	add("w1-old", "web", 1, "n1", 9)
	add("w1-new", "web", 1, "n2", 1)
	add("w2", "web", 2, "n1", 5)
	add("w11", "web", 11, "n1", 5)
	add("app", "app", 1, "n1", 3)
	add("g2", "glob", 0, "n2", 1)
	add("g1-old", "glob", 0, "n1", 8)
	add("g1", "glob", 0, "n1", 2)
	s := Serve(t, objects...)
	want := []string{"app", "g1", "g1-old", "g2", "w1-new", "w1-old", "w2", "w11"}
	for size := range uint32(len(want) + 1) {
		if got := listTasks(s, &warrenv1.ListTasksRequest{PageSize: size}); !slices.Equal(got, want) {
			t.Errorf("with %d per page: %v", size, got)
		}
	}
	if got := listTasks(s, &warrenv1.ListTasksRequest{PageSize: 1, Node: "n1"}); !slices.Equal(got, []string{"app", "g1", "g1-old", "w1-old", "w2", "w11"}) {
		t.Errorf("tasks on n1: %v", got)
	}
	if got := listTasks(s, &warrenv1.ListTasksRequest{Node: "n2", Service: "web"}); !slices.Equal(got, []string{"w1-new"}) {
		t.Errorf("tasks of web on n2: %v", got)
	}
	_, err := Call(s, s.Tasks.ListTasks, &warrenv1.ListTasksRequest{PageToken: "x"})
	Refused(t, err, connect.CodeInvalidArgument, "page_token")
}

func listTasks(s *Server, req *warrenv1.ListTasksRequest) (ids []string) {
	s.T.Helper()
	for {
		res := Must(s, s.Tasks.ListTasks, req)
		for _, e := range res.GetTasks() {
			ids = append(ids, e.GetTask().GetMeta().GetId())
		}
		if req.PageToken = res.GetNextPageToken(); req.PageToken == "" {
			return ids
		}
	}
}

func TestTaskListShowsHostnameOfRemovedNode(t *testing.T) {
	agent := statetest.Global("agent")
	node := statetest.Node("n1", func(n *warrenv1.Node) {
		n.Facts.Hostname, n.Network = "paris", &warrenv1.NodeNetwork{Subnet: "10.208.7.0/24"}
	})
	s := Serve(t, &statev1.Authority{Meta: &warrenv1.Meta{Id: "authority"}}, node, agent, statetest.Revision(agent),
		statetest.Task("a", "agent", 0, "n1", statetest.In(warrenv1.TaskState_TASK_STATE_FAILED)))
	Must(s, s.Nodes.DeleteNode, &warrenv1.DeleteNodeRequest{Ref: "paris", Force: true})
	got := Must(s, s.Tasks.ListTasks, &warrenv1.ListTasksRequest{Service: "agent"}).GetTasks()
	if len(got) != 1 || got[0].GetNodeHostname() != "paris" {
		t.Errorf("got tasks %v", got)
	}
	if gone := s.Store.Snapshot().Authority().GetRemoved(); len(gone) != 1 || gone[0].GetSubnet() != "10.208.7.0/24" {
		t.Errorf("got events %v", gone)
	}
}
