package ingresslink

import (
	"maps"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// requestSource identifies the counts of one warren-ingress process for one service.
type requestSource struct {
	service string
	process uint64
}

// keptRequests contains the latest counts of a source.
type keptRequests struct {
	counts *warrenv1.RequestCounts
	unsent bool
}

// keepRequests stores counts of requests until their rollout ends, so that a new leader receives
// them, too.
func (h *Hub) keepRequests(m *warrenv1.RequestCounts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.isCompared(m) {
		return
	}
	h.requests[requestSource{m.GetServiceId(), m.GetProcess()}] = &keptRequests{counts: m, unsent: true}
	select {
	case h.requestsChanged <- struct{}{}:
	default: // already readable
	}
}

// isCompared reports whether counts belong to a current rollout. The caller holds h.mu.
func (h *Hub) isCompared(m *warrenv1.RequestCounts) bool {
	compared := h.services[m.GetServiceId()].GetCompared()
	return compared != nil && proto.Equal(compared, m.GetRollout())
}

// RequestsChanged implements session.Requests.
func (h *Hub) RequestsChanged() <-chan struct{} { return h.requestsChanged }

// TakeRequests implements session.Requests.
func (h *Hub) TakeRequests(all bool) (counts []*warrenv1.RequestCounts) {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.requests, func(_ requestSource, kept *keptRequests) bool { return !h.isCompared(kept.counts) })
	for _, kept := range h.requests {
		if all || kept.unsent {
			counts, kept.unsent = append(counts, kept.counts), false
		}
	}
	return counts
}
