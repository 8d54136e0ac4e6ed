package upgrade

import (
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFitsNowhere(t *testing.T) {
	task := func(node string, state warrenv1.TaskState, message string) *warrenv1.TaskEntry {
		return &warrenv1.TaskEntry{Task: &warrenv1.Task{NodeId: node, Status: &warrenv1.TaskStatus{State: state, Message: message}}}
	}
	running := task("m2", warrenv1.TaskState_TASK_STATE_RUNNING, "")
	unplaced := task("", warrenv1.TaskState_TASK_STATE_PENDING, "no node fits")
	for name, c := range map[string]struct {
		tasks []*warrenv1.TaskEntry
		want  bool
	}{
		"no replacement yet": {[]*warrenv1.TaskEntry{running}, false},
		"not scheduled yet":  {[]*warrenv1.TaskEntry{running, task("", warrenv1.TaskState_TASK_STATE_PENDING, "")}, false},
		"no node":            {[]*warrenv1.TaskEntry{running, unplaced}, true},
		"another one starts": {[]*warrenv1.TaskEntry{running, unplaced, task("m3", warrenv1.TaskState_TASK_STATE_PREPARING, "")}, false},
	} {
		if got := fitsNowhere(c.tasks); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestDrainIsShortWhileDatabaseIsStopped(t *testing.T) {
	service := func(mounts ...*warrenv1.Mount) *warrenv1.ServiceEntry {
		return &warrenv1.ServiceEntry{Service: &warrenv1.Service{Spec: &warrenv1.ServiceSpec{
			Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{}},
			Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Mounts: mounts}},
		}}}
	}
	services := map[string]*warrenv1.ServiceEntry{"web": service()}
	if got := drainLimit(services); got != drainTimeout {
		t.Errorf("without data on the node, the limit is %s", got)
	}
	services["db"] = service(&warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"})
	if got := drainLimit(services); got != dataDrainTimeout {
		t.Errorf("with data on the node, the limit is %s", got)
	}
}
