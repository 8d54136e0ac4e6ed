package ingresslink

import (
	"maps"
	"net/http"
	"time"

	"github.com/cuemby/warren/internal/model/figures"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// docs/design/history.md explains which requests show that a route does not work.
const (
	statusGaveUp = 499
	// A client that leaves before minPatience has changed its mind, or is a scanner.
	minPatience = 900 * time.Millisecond
	// A path is proven after `proof` successes that took less than `prompt`. After a success that took as
	// long as a long poll, the path needs longPollDoubt further successes.
	proof         = 3
	prompt        = 3 * time.Second
	longPoll      = 15 * time.Second
	longPollDoubt = 100
	// These limits apply to each route. Further clients count as one.
	maxPaths   = 2000
	maxClients = 250
)

// outcomes contains the recent requests of one service.
type outcomes struct {
	point  figures.Point
	routes map[string]*routeOutcomes
}

type routeOutcomes struct {
	successes map[uint32]int8 // by path
	// The remaining fields begin again with each report.
	clients    map[uint32]clientOutcomes
	failedPath uint32 // of the last unanswered request
	broad      bool   // the front page has failed, or several paths
}

type clientOutcomes struct{ requests, unanswered uint64 }

// countOutcomes counts the requests in lines of access logs. The caller holds h.mu.
func (h *Hub) countOutcomes(lines []*warrenv1.AccessLine) {
	for _, l := range lines {
		id, o := l.GetServiceId(), l.GetOutcome()
		if h.noOutcomes = o == nil; h.noOutcomes {
			continue
		}
		if h.outcomes[id] == nil {
			h.outcomes[id] = &outcomes{routes: map[string]*routeOutcomes{}}
		}
		h.outcomes[id].count(o)
	}
}

func (s *outcomes) count(o *warrenv1.RequestOutcome) {
	r := s.routes[o.GetRoute()]
	if r == nil {
		r = &routeOutcomes{successes: map[uint32]int8{}, clients: map[uint32]clientOutcomes{}}
		s.routes[o.GetRoute()] = r
	}
	wait, status, path := time.Duration(o.GetWaitMicros())*time.Microsecond, o.GetStatus(), o.GetPath()
	unanswered := status == http.StatusGatewayTimeout || status == statusGaveUp && wait >= minPatience
	s.point.Count(wait, unanswered || status >= http.StatusInternalServerError)
	switch {
	case unanswered && (path == 0 || r.successes[path] >= proof):
		r.broad = r.broad || path == 0 || r.failedPath != 0 && r.failedPath != path
		r.failedPath = path
		r.vote(o.GetClient(), 1)
	case unanswered, status == statusGaveUp:
	case status >= http.StatusInternalServerError: // an overloaded site often mixes timeouts and errors
	case status == http.StatusPermanentRedirect: // the proxy redirects to HTTPS even if no task answers
	default:
		r.vote(o.GetClient(), 0)
		if status < http.StatusBadRequest {
			r.prove(path, wait)
		}
	}
}

func (r *routeOutcomes) vote(client uint32, unanswered uint64) {
	if _, known := r.clients[client]; !known && len(r.clients) >= maxClients {
		client = 0
	}
	c := r.clients[client]
	r.clients[client] = clientOutcomes{c.requests + 1, c.unanswered + unanswered}
}

// prove records a successful request for a path.
func (r *routeOutcomes) prove(path uint32, wait time.Duration) {
	if len(r.successes) >= maxPaths { // forget the paths that were used once, and random others until half is free
		maps.DeleteFunc(r.successes, func(_ uint32, n int8) bool { return n == 1 })
		maps.DeleteFunc(r.successes, func(uint32, int8) bool { return len(r.successes) > maxPaths/2 })
	}
	if wait >= longPoll {
		r.successes[path] = -longPollDoubt
	} else if wait < prompt {
		r.successes[path] = min(r.successes[path]+1, proof)
	}
}

// TakeFigures returns the requests since the last call, by the id of the service. It returns nothing
// while no warren-ingress counts requests, so that charts have a gap.
func (h *Hub) TakeFigures() map[string]figures.Point {
	h.mu.Lock()
	defer h.mu.Unlock()
	points := map[string]figures.Point{}
	if len(h.processes) > 0 && !h.noOutcomes {
		for id := range h.services {
			points[id] = figures.Point{}
		}
	}
	maps.DeleteFunc(h.outcomes, func(id string, _ *outcomes) bool { return h.services[id] == nil })
	for id, s := range h.outcomes {
		if s.point[figures.Requests] > 0 {
			points[id], s.point = s.point, figures.Point{}
		}
	}
	return points
}

// TakeRoutes returns the requests of each route since the last call.
func (h *Hub) TakeRoutes() (all []*warrenv1.RouteRequests) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for id, s := range h.outcomes {
		for route, r := range s.routes {
			if m := r.take(); m.GetRequests() > 0 {
				m.ServiceId, m.Route = id, route
				all = append(all, m)
			}
		}
	}
	return all
}

func (r *routeOutcomes) take() *warrenv1.RouteRequests {
	m := &warrenv1.RouteRequests{Clients: uint64(len(r.clients))}
	for client, c := range r.clients {
		m.Requests += c.requests
		m.Unanswered += c.unanswered
		if 2*c.unanswered > c.requests {
			m.FailedClients++
			m.OnlyClient = &client
		}
	}
	if m.GetFailedClients() > 1 || r.broad {
		m.OnlyClient = nil
	}
	clear(r.clients)
	r.failedPath, r.broad = 0, false
	return m
}
