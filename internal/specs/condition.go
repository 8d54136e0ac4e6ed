package specs

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// IsProblem reports whether an object in this state needs the attention of a person.
func IsProblem(state warrenv1.ConditionState) bool {
	return state == warrenv1.ConditionState_CONDITION_STATE_DEGRADED ||
		state == warrenv1.ConditionState_CONDITION_STATE_DOWN ||
		state == warrenv1.ConditionState_CONDITION_STATE_FAILED
}
