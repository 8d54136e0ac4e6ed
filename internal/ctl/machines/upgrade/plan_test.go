package upgrade

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/machines"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// machineWith returns a machine that has the first of these versions of the agent's package, and can
// install the others.
func machineWith(name, installed string, versions ...string) *machine {
	p := &warrenv1.NodePackage{Name: "warren-agent", Version: installed}
	for _, v := range versions {
		p.Versions = append(p.Versions, &warrenv1.PackageVersion{Version: strings.TrimSuffix(v, "!"), TooOld: strings.HasSuffix(v, "!")})
	}
	return &machine{name: name, software: &warrenv1.NodeSoftware{Packages: []*warrenv1.NodePackage{p}}}
}

func TestUpgradeVersionThatAllMachinesOffer(t *testing.T) {
	targets := []*machine{machineWith("m1", "1.0.0", "1.2.0", "1.1.0", "1.0.0!"), machineWith("m2", "1.1.0", "1.1.0", "1.0.0")}
	for wanted, want := range map[string]string{"": "1.1.0", "v1.0.0": "1.0.0", "1.0.0": "1.0.0"} {
		if got, err := chooseVersion(targets, wanted); err != nil || got != want {
			t.Errorf("version %q: got %q, %v, want %q", wanted, got, err, want)
		}
	}
	if _, err := chooseVersion(targets, "v1.2.0"); err == nil || !strings.Contains(err.Error(), "m2 offers v1.1.0, v1.0.0") {
		t.Errorf("got error %v", err)
	}
	if got := heldBack(targets, "1.1.0"); len(got) != 1 || !strings.Contains(got[0], "v1.2.0 is not installed, because m2 ") {
		t.Errorf("machines that hold the others back: %q", got)
	}
	if isOlder(targets, "1.1.0") || !isOlder(targets, "1.0.0") {
		t.Error("wrong order of versions")
	}
	if got := tooOld(targets, "1.0.0"); len(got) != 1 || got[0] != "warren-agent on m1" {
		t.Errorf("packages that cannot read the data: %q", got)
	}
}

func TestNodesUpgradedTogetherOnlyIfServicesAllow(t *testing.T) {
	limits := map[string]int{"web": 2, "db": 1}
	for _, c := range []struct {
		tasks, busy map[string]int
		want        bool
	}{
		{map[string]int{"web": 5}, map[string]int{}, true},
		{map[string]int{"web": 5}, map[string]int{"db": 1}, true},
		{map[string]int{"web": 1}, map[string]int{"web": 1}, true},
		{map[string]int{"web": 2}, map[string]int{"web": 1}, false},
		{map[string]int{"web": 1, "db": 1}, map[string]int{"db": 1}, false},
		{nil, map[string]int{"db": 1}, true},
	} {
		if got := mayJoin(c.tasks, c.busy, limits); got != c.want {
			t.Errorf("tasks %v beside %v: got %v", c.tasks, c.busy, got)
		}
	}
}

func TestUpgradeRefusedIfClusterHasProblems(t *testing.T) {
	cluster := &warrenv1.GetClusterResponse{Managers: []*warrenv1.Manager{{Hostname: "m1", Leader: true}, {Hostname: "m2"}}}
	nodes := []*warrenv1.NodeEntry{{Node: &warrenv1.Node{Facts: &warrenv1.NodeFacts{Hostname: "m3"}, Status: &warrenv1.NodeStatus{State: warrenv1.NodeState_NODE_STATE_DOWN}}}}
	services := []*warrenv1.ServiceEntry{
		{Service: &warrenv1.Service{Spec: &warrenv1.ServiceSpec{Name: "web"}}, Progress: &warrenv1.ServiceProgress{Desired: 3, Running: 2}},
		{Service: &warrenv1.Service{Spec: &warrenv1.ServiceSpec{Name: "api"}, Rollout: &warrenv1.Rollout{State: warrenv1.RolloutState_ROLLOUT_STATE_PAUSED}}},
		{Service: &warrenv1.Service{Spec: &warrenv1.ServiceSpec{Name: "good"}}, Progress: &warrenv1.ServiceProgress{Desired: 3, Running: 3}},
		{
			Service:   &warrenv1.Service{Spec: &warrenv1.ServiceSpec{Name: "migration"}},
			Progress:  &warrenv1.ServiceProgress{Desired: 1},
			Condition: &warrenv1.Condition{State: warrenv1.ConditionState_CONDITION_STATE_COMPLETED},
		},
	}
	got := strings.Join(clusterProblems(cluster, nodes, services), "\n")
	for _, want := range []string{"manager m2 cannot be reached", "node m3 is down", "service web runs 2 of 3 tasks", "service api has a rollout"} {
		if !strings.Contains(got, want) {
			t.Errorf("want %q in:\n%s", want, got)
		}
	}
	if strings.Count(got, "\n") != 3 {
		t.Errorf("got more problems:\n%s", got)
	}
}

func TestTasksThatWorkedBeforeUpgradeMustWorkAfterwards(t *testing.T) {
	task := func(state warrenv1.TaskState, serving bool, desired warrenv1.DesiredState) []*warrenv1.TaskEntry {
		return []*warrenv1.TaskEntry{{Task: &warrenv1.Task{Meta: &warrenv1.Meta{Id: "a"}, Desired: desired, Status: &warrenv1.TaskStatus{State: state, Serving: serving}}}}
	}
	const running, failed, run = warrenv1.TaskState_TASK_STATE_RUNNING, warrenv1.TaskState_TASK_STATE_FAILED, warrenv1.DesiredState_DESIRED_STATE_RUNNING
	before := task(running, true, run)
	if got := brokenTask(before, task(warrenv1.TaskState_TASK_STATE_COMPLETE, false, run)); got != "" {
		t.Errorf("task %s has completed, but counts as broken", got)
	}
	if got := brokenTask(task(warrenv1.TaskState_TASK_STATE_STARTING, false, run), before); got != "" {
		t.Errorf("task %s has started, but counts as broken", got)
	}
	for want, now := range map[string][][]*warrenv1.TaskEntry{
		"":  {before, nil, task(failed, false, warrenv1.DesiredState_DESIRED_STATE_REMOVE)},
		"a": {task(failed, false, run), task(running, false, run)},
	} {
		for _, tasks := range now {
			if got := brokenTask(before, tasks); got != want {
				t.Errorf("%v: got %q, want %q", tasks, got, want)
			}
		}
	}
}

func TestUpgradeEndsForDaemonThatIsNoMember(t *testing.T) {
	target := &machine{name: "m1", node: &warrenv1.Node{}, software: &warrenv1.NodeSoftware{
		Packages: []*warrenv1.NodePackage{{Name: machines.ManagerPackage, Version: "1.0.0"}},
	}}
	for version, want := range map[string]int{"1.0.0": 0, "1.1.0": 1} {
		if plan := (&upgrade{targets: []*machine{target}, version: version}).plan(); len(plan) != want {
			t.Errorf("to version %s: %v", version, plan)
		}
	}
}
