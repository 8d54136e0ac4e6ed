package view_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestManagerWithFullDiskIsNoSpare(t *testing.T) {
	for _, c := range []struct {
		managers, full int
		want           string
	}{
		{3, 0, "3 reachable: 1 can fail"},
		{3, 1, "3 reachable, 1 of them with a disk problem: no other manager can fail"},
		{5, 1, "5 reachable, 1 of them with a disk problem: 1 can fail"},
		{3, 2, "cannot be changed when the disk space is used up"},
		{1, 1, "cannot be changed when the disk space is used up"},
	} {
		cluster := &warrenv1.GetClusterResponse{Quorum: uint32(c.managers/2 + 1), ManagersReachable: uint32(c.managers)}
		for i := range c.managers {
			m, want := &warrenv1.Manager{Voter: true, Reachable: true}, "reachable"
			if i < c.full {
				m.Disk, want = &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_FULL}, "reachable, disk full"
			}
			if got := view.ManagerStatus(m); got != want {
				t.Errorf("got status %q, want %q", got, want)
			}
			cluster.Managers = append(cluster.Managers, m)
		}
		if got := view.Quorum(cluster); !strings.Contains(got, c.want) {
			t.Errorf("%d of %d disks are full: got %q", c.full, c.managers, got)
		}
	}
}
