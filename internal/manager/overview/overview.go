package overview

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/caller"
	"github.com/cuemby/warren/internal/lifecycle"
	"github.com/cuemby/warren/internal/manager/condition"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// pause is the time between two messages about changes. It limits what a page costs a manager
	// while thousands of tasks start.
	pause = 50 * time.Millisecond
	// messageObjects is the number of summaries in a message, about 200 KB.
	messageObjects = 1000
)

// Handler serves the calls about the overview.
type Handler struct {
	Store *state.Store
}

// WatchOverview implements warrenv1connect.OverviewServiceHandler.
func (h *Handler) WatchOverview(ctx context.Context, _ *warrenv1.WatchOverviewRequest, stream warrenv1connect.OverviewServiceWatchOverviewServerStream) error {
	s, feed := h.Store.Watch()
	w := &watcher{stream: stream, role: caller.From(ctx).Role}
	w.all(s)
	timer := time.NewTimer(pause)
	defer timer.Stop()
	for {
		if err := w.flush(); err != nil {
			return err
		}
		select {
		case <-timer.C:
		case <-ctx.Done():
			return ctx.Err()
		}
		for w.empty() {
			batch, err := feed.Next(ctx)
			if err != nil {
				return err
			}
			if batch.Reset {
				w.all(batch.Snapshot)
			} else {
				w.changes(batch)
			}
		}
		timer.Reset(pause)
	}
}

// summary is a message about one object.
type summary interface {
	proto.Message
	GetId() string
}

// watcher is one open overview.
type watcher struct {
	stream warrenv1connect.OverviewServiceWatchOverviewServerStream
	role   warrenv1.Role
	sent   map[string]summary // by id: what the page shows
	next   []summary
	gone   []string
	reset  bool
	name   string // of the cluster
}

func (w *watcher) empty() bool { return len(w.next) == 0 && len(w.gone) == 0 && !w.reset }

// all replaces the whole overview.
func (w *watcher) all(s state.Snapshot) {
	w.sent, w.next, w.gone, w.reset = map[string]summary{}, nil, nil, true
	judge := condition.New(s, time.Now())
	w.name = s.Cluster().GetSpec().GetName()
	for n := range s.Nodes() {
		w.put(summarizeNode(judge, n))
	}
	for service := range s.Services() {
		w.put(summarizeService(judge, service))
	}
	for t := range s.Tasks() {
		if !lifecycle.Ended(t.GetStatus().GetState()) {
			w.put(summarizeTask(s, t))
		}
	}
}

// changes adds what has changed in the summaries.
func (w *watcher) changes(batch state.Batch) {
	s, judge := batch.Snapshot, condition.New(batch.Snapshot, time.Now())
	services, allServices := map[string]bool{}, false
	seen := map[string]bool{}
	for _, change := range batch.Changes {
		object := change.After
		if object == nil {
			object = change.Before
		}
		switch object := object.(type) {
		case *warrenv1.Node:
			// The tasks of a service depend on the state of nodes and on their labels.
			if node := s.Node(object.GetMeta().GetId()); node == nil {
				allServices = w.drop(object.GetMeta().GetId()) || allServices
			} else {
				allServices = w.put(summarizeNode(judge, node)) || allServices
			}
		case *warrenv1.Service:
			services[object.GetMeta().GetId()] = true
		case *warrenv1.Revision:
			services[object.GetServiceId()] = true
		case *warrenv1.Task:
			services[object.GetServiceId()] = true
			id := object.GetMeta().GetId()
			if seen[id] {
				continue
			}
			seen[id] = true
			if t := s.Task(id); t == nil || lifecycle.Ended(t.GetStatus().GetState()) {
				w.drop(id)
			} else {
				w.put(summarizeTask(s, t))
			}
		}
	}
	if allServices {
		for service := range s.Services() {
			services[service.GetMeta().GetId()] = true
		}
	}
	for id := range services {
		if service := s.Service(id); service == nil {
			w.drop(id)
		} else {
			w.put(summarizeService(judge, service))
		}
	}
}

// put adds a summary to the next message, and reports whether it differs from the last one.
func (w *watcher) put(next summary) bool {
	if last, ok := w.sent[next.GetId()]; ok && proto.Equal(last, next) {
		return false
	}
	w.sent[next.GetId()] = next
	w.next = append(w.next, next)
	return true
}

// drop removes an object from the page, and reports whether it was there.
func (w *watcher) drop(id string) bool {
	if _, ok := w.sent[id]; !ok {
		return false
	}
	delete(w.sent, id)
	w.gone = append(w.gone, id)
	return true
}

// flush sends what has been added since the last call.
func (w *watcher) flush() error {
	for first := true; first || len(w.next) > 0; first = false {
		part := w.next[:min(len(w.next), messageObjects)]
		w.next = w.next[len(part):]
		res := &warrenv1.WatchOverviewResponse{Reset_: w.reset, More: len(w.next) > 0, Now: timestamppb.Now(), Removed: w.gone}
		if w.reset {
			res.Role, res.Cluster = w.role, w.name
		}
		w.reset, w.gone = false, nil
		for _, object := range part {
			switch object := object.(type) {
			case *warrenv1.NodeSummary:
				res.Nodes = append(res.Nodes, object)
			case *warrenv1.ServiceSummary:
				res.Services = append(res.Services, object)
			case *warrenv1.TaskSummary:
				res.Tasks = append(res.Tasks, object)
			}
		}
		if err := w.stream.Send(res); err != nil {
			return err
		}
	}
	w.next = nil
	return nil
}
