package events_test

import (
	"slices"
	"testing"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestManagerEventsForElectionsAndDisks(t *testing.T) {
	member := func(e *statev1.Election, disk *warrenv1.ManagerDisk) *statev1.Member {
		return &statev1.Member{Meta: &warrenv1.Meta{Id: "id"}, Hostname: "m2", Election: e, Disk: disk}
	}
	ended := &statev1.Election{Term: 7, Cause: statev1.ElectionCause_ELECTION_CAUSE_LEADER_ENDED, Previous: "m1"}
	low := &warrenv1.ManagerDisk{State: warrenv1.ManagerDiskState_MANAGER_DISK_STATE_LOW, Path: "/data"}
	for want, change := range map[string][2]*statev1.Member{
		"elected: manager m2 was elected leader in term 7: the manager's process on m1 has ended": {member(nil, low), member(ended, low)},
		"elected: manager m2 was elected leader in term 9":                                        {member(ended, nil), member(&statev1.Election{Term: 9}, nil)},
		"unhealthy: manager m2 has a disk problem: the disk of /data is nearly full":              {member(ended, nil), member(ended, low)},
		"healthy: manager m2 has room on its disk again":                                          {member(ended, low), member(ended, nil)},
	} {
		if got := told(t, change[0], change[1]); !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
