package rollout

import (
	"time"

	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// suspicionTime limits how long a rollout waits for more web requests, if the new revision seems
// worse than the old one.
const suspicionTime = 30 * time.Second

// requestFailure returns why the web requests make the rollout fail, or nil.
func (v *survey) requestFailure() *warrenv1.Reason {
	c := rolloutpolicy.Comparison(v.service)
	if c.GetVerdict() != warrenv1.RequestVerdict_REQUEST_VERDICT_WORSE {
		return nil
	}
	return reasonOf(warrenv1.ReasonCode_REASON_CODE_ROLLOUT_REQUESTS_FAILED, &warrenv1.RolloutReason{Requests: c})
}

// awaitsRequests reports whether the rollout must not advance, because more web requests may show
// that it has failed. The old tasks stay meanwhile: the comparison needs them, and a rollback is
// complete at once. The wait ends long before the progress deadline.
func (v *survey) awaitsRequests() bool {
	c := rolloutpolicy.Comparison(v.service)
	return c.GetVerdict() == warrenv1.RequestVerdict_REQUEST_VERDICT_SUSPECT &&
		v.policy.Action != warrenv1.FailureAction_FAILURE_ACTION_CONTINUE &&
		!v.elapsed(c.GetSuspectSince(), min(suspicionTime, v.policy.ProgressDeadline/2))
}

// requestSummary returns the result of the request check, as the message of a completed rollout. It is
// empty if the requests of the service were not compared.
func (v *survey) requestSummary() string {
	if v.unstarted || rolloutpolicy.Compared(v.service) == nil {
		return ""
	}
	return reason.Requests(rolloutpolicy.Comparison(v.service))
}
