package requests

import (
	"cmp"
	"crypto/subtle"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RefuseRemoved returns an error if the caller, or the manager that forwarded the call, was removed
// from the cluster. It accepts every account on the machine of a manager that was not removed.
func RefuseRemoved(s state.Snapshot, who caller.Caller) error {
	if who.Via != "" && authority.IsRemoved(s.Authority(), who.Via) {
		return authority.ErrRemoved
	}
	if who.Local {
		return nil
	}
	if who.Task != "" {
		return refuseTask(s, who)
	}
	switch {
	case who.Subject != "":
		if s.Cluster().GetSpec().GetDashboard().GetRoles()[who.Group] != who.Role || who.SignIn != authority.SignInSettings(s) {
			return authority.ErrSignedOut
		}
	case who.Role == warrenv1.Role_ROLE_AGENT, who.ExpiredNode != "":
		if node := cmp.Or(who.ExpiredNode, who.Name); authority.IsRemoved(s.Authority(), node) {
			return authority.RefuseNode(s, node)
		}
	case who.Role == warrenv1.Role_ROLE_MANAGER:
		if authority.IsRemoved(s.Authority(), who.Name) {
			return authority.ErrRemoved
		}
	case pki.IsUser(who.Role):
		user := s.User(who.Name)
		if user == nil || user.GetRole() != who.Role || subtle.ConstantTimeCompare(user.GetKeyDigest(), who.Key) != 1 {
			return authority.ErrUserRemoved
		}
	}
	return nil
}
