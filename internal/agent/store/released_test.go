package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/released"
)

// TestOpenAgentStoreOfReleasedVersion opens the store that an agent of the first release has
// written.
func TestOpenAgentStoreOfReleasedVersion(t *testing.T) {
	dir := released.First.AgentDir(t)
	if err := dataformat.Check(dir, "warren-agent", dataformat.Agent()); err != nil {
		t.Fatal(err)
	}
	s := open(t, dir)
	defer s.Close()
	if got := s.Managers(); !slices.Equal(got, []string{released.ManagerAddr}) {
		t.Errorf("got managers %q, want %s", got, released.ManagerAddr)
	}
	tasks, err := s.Tasks()
	if err != nil {
		t.Fatal(err)
	}
	leases, err := s.Leases()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for id, task := range tasks {
		assigned, status := task.Assignment.GetTask(), task.Progress.Status
		if status.GetState() != warrenv1.TaskState_TASK_STATE_RUNNING {
			continue
		}
		if assigned.GetNodeId() != released.First.NodeID || assigned.GetMeta().GetId() != id || status.GetContainerId() != id+"-1" {
			t.Errorf("task %s: got %v, want a task of node %s", id, task, released.First.NodeID)
		}
		if lease := leases[id]; lease.IsValid() && lease.String() != status.GetAddress() {
			t.Errorf("task %s: got lease %s, want its address %s", id, lease, status.GetAddress())
		}
		got = append(got, fmt.Sprintf("%s.%d@%d", assigned.GetServiceName(), assigned.GetSlot(), assigned.GetRevision()))
	}
	slices.Sort(got)
	want := []string{"agentd.0@1", "canary.1@1", "canary.4@1", "dnsrr.1@1", "shop.3@4", "web.1@1"}
	if !slices.Equal(got, want) || len(tasks) != 8 || len(leases) != 5 {
		t.Errorf("got %d tasks, want 8; running %v, want %v; %d leases, want 5", len(tasks), got, want, len(leases))
	}
	services, err := s.NetworkUnder("service/")
	if err != nil {
		t.Fatal(err)
	}
	if key, err := s.Network("key"); err != nil || len(key) == 0 || len(services) != 5 {
		t.Errorf("got an overlay key of %d bytes (error %v) and %d services, want a key and 5 services", len(key), err, len(services))
	}
}

// TestOpenAgentStoreOfSecondRelease checks tasks that use a volume, a secret and a config.
func TestOpenAgentStoreOfSecondRelease(t *testing.T) {
	s := open(t, released.Second.AgentDir(t))
	defer s.Close()
	tasks, err := s.Tasks()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, task := range tasks {
		if task.Progress.Status.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING {
			a := task.Assignment
			got = append(got, fmt.Sprintf("%s.%d: %d volumes, %d secrets", a.GetTask().GetServiceName(), a.GetTask().GetSlot(), len(a.GetVolumes()), len(a.GetSpec().GetContainer().GetSecrets())))
		}
	}
	slices.Sort(got)
	if want := []string{"db.1: 1 volumes, 2 secrets", "everywhere.0: 0 volumes, 0 secrets"}; !slices.Equal(got, want) {
		t.Errorf("got running tasks %q, want %q", got, want)
	}
}

// TestOpenAgentStoreOfFourthRelease checks the five tasks that node-ls.json counts on m1. The task of
// wiki_side shares the network namespace of another task.
func TestOpenAgentStoreOfFourthRelease(t *testing.T) {
	dir := released.Fourth.AgentDir(t)
	if err := dataformat.Check(dir, "warren-agent", dataformat.Agent()); err != nil {
		t.Fatal(err)
	}
	s := open(t, dir)
	defer s.Close()
	tasks, err := s.Tasks()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, task := range tasks {
		if task.Progress.Status.GetState() == warrenv1.TaskState_TASK_STATE_RUNNING {
			assigned := task.Assignment.GetTask()
			got = append(got, fmt.Sprintf("%s.%d", assigned.GetServiceName(), assigned.GetSlot()))
		}
	}
	slices.Sort(got)
	if want := []string{"db.1", "everywhere.0", "own.1", "wiki_auth.1", "wiki_side.1"}; !slices.Equal(got, want) {
		t.Errorf("got running tasks %q, want %q", got, want)
	}
}
