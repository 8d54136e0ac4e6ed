package agentlink

import (
	"slices"
	"time"

	"github.com/cuemby/warren/internal/ingress/counts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ReportRequests sends the counts of a service to the agent after a delay. It does not block.
func (l *Link) ReportRequests(s *counts.Service, delay time.Duration) {
	o := l.outbox
	time.AfterFunc(delay, func() {
		o.change(func() {
			if !slices.Contains(o.requests, s) {
				o.requests = append(o.requests, s)
			}
		})
	})
}

// nextRequests returns the counts of a service that have changed, or nil. The caller holds o.mu.
func (o *outbox) nextRequests() *warrenv1.AttendIngressRequest {
	for len(o.requests) > 0 {
		report := o.requests[0].Report()
		if o.requests = slices.Delete(o.requests, 0, 1); report != nil {
			return &warrenv1.AttendIngressRequest{Message: &warrenv1.AttendIngressRequest_Requests{Requests: report}}
		}
	}
	return nil
}
