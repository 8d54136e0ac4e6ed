package consensus

import (
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/test/released"
)

// TestOpenRaftLogFromReleasedVersion opens the raft log that each released version of Warren
// has written, and then a raft snapshot that is created from this log.
func TestOpenRaftLogFromReleasedVersion(t *testing.T) {
	released.ForEach(t, openReleased)
}

func openReleased(t *testing.T, r released.Release) {
	dir := r.ManagerDir(t)
	if err := dataformat.Check(dir, "warren-manager", dataformat.Manager()); err != nil {
		t.Fatal(err)
	}
	for _, opened := range []string{"log", "snapshot"} {
		_, transport := raft.NewInmemTransport(released.ManagerAddr)
		m := startAloneWith(t, memberOptions(r.ManagerID, dir, transport, nil))
		s := m.store.Snapshot()
		for _, want := range r.Objects(t) {
			if got := s.Lookup(state.KeyOf(want)); !proto.Equal(got, want) {
				t.Errorf("%s: %v, want %v", opened, got, want)
			}
		}
		if s.ServiceCount() != r.Services || s.TaskCount() != r.Tasks || s.Member(r.ManagerID).GetAddr() != released.ManagerAddr {
			t.Errorf("%s: %d services, %d tasks, manager %v", opened, s.ServiceCount(), s.TaskCount(), s.Member(r.ManagerID))
		}
		if got := s.Cluster().GetSpec().GetNetwork().GetIpv6Range(); got != "" && !r.Since(released.Third) {
			t.Errorf("%s: the cluster has the IPv6 range %s, which nobody has chosen", opened, got)
		}
		if err := m.raft.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		m.close(t)
	}
}
