package netconfig

import (
	"slices"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// A task keeps crashing if its last crashEnds programs have each ended within crashTime.
const (
	crashEnds = 3
	crashTime = 10 * time.Second
)

// expectsTasks returns the value of ServiceFront.expects_tasks.
func expectsTasks(s *warrenv1.Service) bool {
	return !s.GetRemoving() && (s.GetSpec().GetGlobal() != nil || s.GetSpec().GetReplicated().GetReplicas() > 0)
}

// crashing returns the value of TaskEndpoint.crashing.
func crashing(t *warrenv1.Task) bool {
	if TakesConnections(t) {
		return false
	}
	ends := 0
	for _, i := range slices.Backward(t.GetStatus().GetIncidents()) {
		if i.GetKind() != warrenv1.IncidentKind_INCIDENT_KIND_EXIT {
			continue
		}
		if i.GetAt().AsTime().Sub(i.GetStartedAt().AsTime()) >= crashTime {
			break
		}
		ends++
	}
	return ends >= crashEnds
}
