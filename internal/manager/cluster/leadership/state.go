package leadership

import "time"

// Role is the role of this manager.
type Role int

// Roles of a manager.
const (
	Following Role = iota
	// Leading means that the manager is the leader, and has applied all log entries that were
	// committed before its leadership.
	Leading
	// Stopping means that the manager stops. This role is final.
	Stopping
)

// State contains the role of this manager and the current leader.
type State struct {
	Role Role
	// LeaderID and LeaderAddr are the leader's id and address in raft. They are empty if there is
	// no leader.
	LeaderID, LeaderAddr string
	// Since is when the current leader was elected. If there is no leader, it is when the last
	// leader was lost.
	Since time.Time
}

// State returns the current state, and a channel that is closed when the state changes.
func (l *Leadership) State() (State, <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state, l.changed
}

// Stop sets the role Stopping. Callers of Await then stop waiting for this manager to become the
// leader.
func (l *Leadership) Stop() { l.setRole(Stopping) }

func (l *Leadership) setRole(to Role) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state.Role == to || l.state.Role == Stopping {
		return
	}
	l.state.Role = to
	l.notify()
}

// notify wakes everyone who waits for a change, by closing their channel. The caller holds l.mu.
func (l *Leadership) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
}

func (l *Leadership) setLeader(id, addr string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state.LeaderID == id && l.state.LeaderAddr == addr {
		return
	}
	if l.state.LeaderID != id {
		l.state.Since = time.Now()
	}
	l.state.LeaderID, l.state.LeaderAddr = id, addr
	l.notify()
}

// reset removes the leader from the state. The time without a leader is measured from now on,
// because this manager could not know before whether there was a leader. Otherwise, a manager that
// needs a long time to read its state would refuse calls that it could answer a moment later.
func (l *Leadership) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state.LeaderID, l.state.LeaderAddr, l.state.Since = "", "", time.Now()
	l.notify()
}
