package scheduler

import (
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var waitsForRestore = &warrenv1.Reason{
	Code: warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_RESTORE, Text: "waits until its stack is restored from a backup",
}

// awaitingRestore returns the ids of the services whose tasks wait for the restore of their stack.
func awaitingRestore(s state.Snapshot) set[string] {
	restoring := false
	for stack := range s.Stacks() {
		restoring = restoring || stack.GetRestore().GetWholeStack()
	}
	if !restoring {
		return nil // each change of a service leads here, so it must not cost a look at all services
	}
	var ids set[string]
	for service := range s.Services() {
		if slot.AwaitsRestore(s, service) {
			if ids == nil {
				ids = set[string]{}
			}
			ids.add(service.GetMeta().GetId())
		}
	}
	return ids
}

func changesRestore(c state.Change) bool {
	before, _ := c.Before.(*warrenv1.Stack)
	after, _ := c.After.(*warrenv1.Stack)
	return before.GetRestore().GetWholeStack() != after.GetRestore().GetWholeStack()
}
