package inputlimit_test

import (
	"strconv"
	"testing"

	"github.com/cuemby/warren/internal/inputlimit"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestFindExcess(t *testing.T) {
	container := &warrenv1.ContainerSpec{Mounts: make([]*warrenv1.Mount, 256), Sysctls: map[string]string{}}
	stack := &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{{}, {Task: &warrenv1.TaskSpec{Container: container}}}}
	if e := inputlimit.FindExcess(stack); e != nil {
		t.Errorf("got %+v for a list at its limit", e)
	}
	for i := range 5000 {
		container.Sysctls[strconv.Itoa(i)] = ""
	}
	if e := inputlimit.FindExcess(stack); e == nil || e.Field != "services[1].task.container.sysctls" || e.Rule != "map.max_pairs" {
		t.Errorf("got %+v for a map", e)
	}
	container.Mounts = append(container.Mounts, nil)
	want := inputlimit.Excess{Field: "services[1].task.container.mounts", Rule: "repeated.max_items", Count: 257, Limit: 256}
	if e := inputlimit.FindExcess(stack); e == nil || *e != want {
		t.Errorf("got %+v, want %+v", e, want)
	}
}
