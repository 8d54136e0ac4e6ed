package specs

import (
	"iter"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// IsProblem reports whether an object in this state needs the attention of a person.
func IsProblem(state warrenv1.ConditionState) bool {
	return state == warrenv1.ConditionState_CONDITION_STATE_DEGRADED ||
		state == warrenv1.ConditionState_CONDITION_STATE_DOWN ||
		state == warrenv1.ConditionState_CONDITION_STATE_FAILED
}

// IsLeftover reports whether a node has brought the copy c when it joined the cluster, while tasks use
// another of `all` copies of the volume. This happens if a machine that was removed joins again.
func IsLeftover(c *warrenv1.VolumeCopy, all iter.Seq[*warrenv1.VolumeCopy]) bool {
	if c.GetDataId() != "" || len(c.GetSlots()) > 0 {
		return false
	}
	for other := range all {
		if len(other.GetSlots()) > 0 && other.GetDataId() != "" && !other.GetDeleting() && !other.GetSuperseded() {
			return true
		}
	}
	return false
}
