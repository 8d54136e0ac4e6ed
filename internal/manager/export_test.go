package manager

import (
	"github.com/cuemby/warren/internal/manager/cluster/membership"
	"github.com/cuemby/warren/internal/manager/state"
)

// Membership returns the manager's membership, for tests of functions that no client can call.
func (m *Manager) Membership() *membership.Membership { return m.membership }

// State returns the manager's state and the proposer that changes it, for tests that need objects
// which only agents or control loops create.
func (m *Manager) State() (*state.Store, state.Proposer) { return m.store, m.node }
