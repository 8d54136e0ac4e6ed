package session

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// Requests has the counts of web requests that warren-ingress reports during rollouts.
type Requests interface {
	// RequestsChanged returns a channel that is readable when TakeRequests may return counts.
	RequestsChanged() <-chan struct{}
	// TakeRequests returns the counts that have changed since the last call, or all of them.
	TakeRequests(all bool) []*warrenv1.RequestCounts
}

// requestsChanged returns nil if the session sends no counts of requests.
func (s *session) requestsChanged() <-chan struct{} {
	if !s.compares {
		return nil
	}
	return s.Requests.RequestsChanged()
}

// sendRequests sends the counts of web requests that have changed, or all of them.
func (s *session) sendRequests(all bool) error {
	if !s.compares {
		return nil
	}
	for _, counts := range s.Requests.TakeRequests(all) {
		if err := s.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_Requests{Requests: counts}}); err != nil {
			return err
		}
	}
	return nil
}
