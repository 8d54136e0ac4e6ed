package rolloutpolicy

import (
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ChecksRequests reports whether web requests decide about the updates of a service.
func ChecksRequests(service *warrenv1.Service) bool {
	if check := service.GetSpec().GetUpdate().GetRequestCheck(); check != warrenv1.RequestCheck_REQUEST_CHECK_UNSPECIFIED {
		return check == warrenv1.RequestCheck_REQUEST_CHECK_ON
	}
	return service.GetChecksRequests()
}

// Compared returns the rollout of a service if its web requests are compared now, and else nil.
func Compared(service *warrenv1.Service) *warrenv1.ComparedRollout {
	r := service.GetRollout()
	active := Underway(r) && r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_PAUSED && r.GetTo() == service.GetRevision()
	if !active || r.GetRollback() || len(service.GetSpec().GetRoutes()) == 0 || !ChecksRequests(service) {
		return nil
	}
	return &warrenv1.ComparedRollout{From: r.GetFrom(), To: r.GetTo(), StartedAt: r.GetStartedAt(), Resumes: r.GetResumes()}
}

// Comparison returns what the web requests say about the rollout that Compared returns. The result
// is nil if there is no such rollout, or if the stored comparison belongs to an earlier one.
func Comparison(service *warrenv1.Service) *warrenv1.RequestComparison {
	c := service.GetRequestComparison()
	if c.GetRollout() == nil || !proto.Equal(c.GetRollout(), Compared(service)) {
		return nil
	}
	return c
}
