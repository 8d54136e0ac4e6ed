package mirrordaemon

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/cuemby/warren/internal/mirrordaemon/drbd"
	"github.com/cuemby/warren/internal/mirrordaemon/storage"
	"github.com/cuemby/warren/internal/mirrordaemon/users"
	"github.com/cuemby/warren/internal/model/mirror/link"
)

var errNotOffered = errors.New("the mirrored volume is not available on this node")

// lease is a link.Lease as the daemon keeps it.
type lease struct {
	Cgroup string
	// Ended means that the lease was freed, or that its user was killed. The volume still counts as
	// used until the control group has no processes left.
	Ended bool
}

// grant answers a request for a lease. The caller holds d.mu.
func (d *daemon) grant(l link.Lease) *link.Grant {
	grant := &link.Grant{Volume: l.Volume, User: l.User}
	var err error
	if v := d.volumes[l.Volume]; v == nil || !v.status.Report.Offered {
		err = errNotOffered
	} else if l.Measure {
		grant.UsedBytes, err = v.measure()
	} else if err = v.acquire(l); err == nil {
		grant.Path = v.dataPath(servingMount)
	}
	if err != nil {
		grant.Error = err.Error()
	}
	return grant
}

// measure returns the used space if the volume is offered. It locks v.mu, so that the volume
// stays mounted. The caller holds daemon.mu.
func (v *volume) measure() (int64, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.state.Offered {
		return 0, errNotOffered
	}
	if storage.UsedPercent(v.mountPoint(servingMount)) != v.status.UsedPercent {
		v.wake.send() // so that the next `volume ls` shows the new percentage
	}
	return storage.UsedBytes(v.mountPoint(servingMount))
}

// acquire grants a lease if the volume is offered.
func (v *volume) acquire(l link.Lease) error {
	if l.User == "" || len(l.User) > 200 {
		return errors.New("a lease needs a user of 1 to 200 bytes")
	}
	if l.Cgroup != "" && (l.Cgroup == "/" || l.Cgroup != path.Join("/", l.Cgroup)) {
		return fmt.Errorf("%q is not the control group of a task", l.Cgroup)
	}
	defer v.wake.send()
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.state.Offered {
		return errNotOffered
	}
	return v.updateLocked(func(s *runState) {
		if s.Leases == nil {
			s.Leases = map[string]lease{}
		}
		s.Leases[l.User] = lease{Cgroup: l.Cgroup}
	})
}

// free ends a user's lease, if there is one.
func (v *volume) free(user string) {
	v.mu.Lock()
	_, exists := v.state.Leases[user]
	v.mu.Unlock()
	if exists {
		v.note(func(s *runState) { s.endLease(user) })
		v.wake.send()
	}
}

func (s *runState) endLease(user string) {
	if l, exists := s.Leases[user]; exists {
		s.Leases[user] = lease{Cgroup: l.Cgroup, Ended: true}
	}
}

// observeUsers finds the volume's users, and drops the ended leases that have no processes left.
func (v *volume) observeUsers(o *observation) error {
	for user, l := range o.state.Leases {
		if !l.Ended {
			o.Users, o.users = true, append(o.users, user)
			continue
		}
		if l.Cgroup != "" {
			pids, err := users.InCgroup(v.commands, l.Cgroup)
			if err != nil {
				return err
			}
			if len(pids) > 0 {
				o.Users = true
				v.lookSoon()
				continue
			}
		}
		v.note(func(s *runState) {
			if s.Leases[user].Ended { // it may have been acquired again
				delete(s.Leases, user)
			}
		})
	}
	slices.Sort(o.users)
	return nil
}

// killUsers sends SIGKILL to the processes of all leases, and to all others that use the file
// system, and ends the leases. No new lease is granted at this point, so o lists all leases.
func (v *volume) killUsers(o *observation) error {
	for _, l := range o.state.Leases {
		if l.Cgroup != "" {
			if err := users.KillCgroup(v.commands, l.Cgroup); err != nil {
				return err
			}
		}
	}
	spared := 0
	if agent := v.daemon.connected(); agent != nil {
		spared = agent.pid
	}
	onDevice := func() ([]int, error) { return users.OnDevice(v.commands, drbd.Major, o.resource.Minor) }
	if err := users.Kill(onDevice, spared); err != nil {
		return err
	}
	v.note(func(s *runState) {
		for user := range o.state.Leases {
			s.endLease(user)
		}
	})
	return nil
}
