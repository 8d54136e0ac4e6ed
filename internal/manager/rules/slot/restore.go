package slot

import (
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// RestorePrefix begins the names of the temporary objects with which a restore loads the output of a
// backup command.
func RestorePrefix(restoreID string) string { return "restore-" + restoreID }

// RestoreOf returns the restore of a service's stack, or nil.
func RestoreOf(s state.Snapshot, service *warrenv1.Service) *warrenv1.StackRestore {
	return s.Stack(service.GetSpec().GetLabels()[specs.StackLabel]).GetRestore()
}

// IsTemporary reports whether a service only loads data for the restore of its stack.
func IsTemporary(s state.Snapshot, service *warrenv1.Service) bool {
	r := RestoreOf(s, service)
	return r != nil && strings.HasPrefix(service.GetSpec().GetName(), RestorePrefix(r.GetId()))
}

// AwaitsRestore reports whether a restore keeps the tasks of a service from starting.
func AwaitsRestore(s state.Snapshot, service *warrenv1.Service) bool {
	return RestoreOf(s, service).GetWholeStack() && !IsTemporary(s, service)
}
