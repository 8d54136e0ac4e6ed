package ingresslink

import (
	"bytes"
	"maps"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Answered counts the web requests of a service. Errors are those with a status of 500 or more.
type Answered = struct{ All, Errors uint64 }

// serverError is in the line of each request with a status from 500 to 599. A client cannot put it
// there, because quotes inside JSON strings are escaped.
var serverError = []byte(`,"status":5`)

// countAnswered counts the requests in lines of access logs. The caller holds h.mu.
func (h *Hub) countAnswered(lines []*warrenv1.AccessLine) {
	for _, l := range lines {
		count := h.answered[l.GetServiceId()]
		count.All++
		if bytes.Contains(l.GetLine(), serverError) {
			count.Errors++
		}
		h.answered[l.GetServiceId()] = count
	}
}

// AnsweredRequests returns the counts since the agent's start, by the ids of the services with routes.
func (h *Hub) AnsweredRequests() map[string]Answered {
	h.mu.Lock()
	defer h.mu.Unlock()
	maps.DeleteFunc(h.answered, func(id string, _ Answered) bool { return h.services[id] == nil })
	return maps.Clone(h.answered)
}
