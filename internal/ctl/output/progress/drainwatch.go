package progress

import (
	"context"
	"net/http/httptrace"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// drainWatch notifies the drainFollower of changes that concern drained nodes. It follows the
// cluster's events, which report changes of nodes and tasks. But no event reports why a replacement
// still waits, for example for room on another node. So drainWatch also opens a stream for each
// service whose tasks are shown. This stream reports every change of the service's progress.
// drainWatch does not read the current state: the drainFollower reads it after a notification.
type drainWatch struct {
	client *client.Client
	ctx    context.Context //nolint:containedctx // of the streams, which live as long as the watch
	// bell receives a notification when there is something to read; one notification covers all
	// changes since the last read.
	bell chan struct{}
	// news receives a message when the managers have been unreachable for some time, and the error
	// that ends the watch.
	news    chan drainNews
	streams sync.WaitGroup

	mu       sync.Mutex
	nodes    map[string]bool   // by id: nodes that are being drained
	tasks    map[string]bool   // by id: tasks that are left on these nodes
	looking  bool              // a read of the remaining tasks is in progress
	missed   []*warrenv1.Event // events that arrived during the read; they may concern its results
	awaited  map[string]uint64 // by id of a node or task: the latest version that an event reported
	followed map[string]func() // by id of a service: ends its stream
}

type drainNews struct {
	lost string
	err  error
}

// newDrainWatch returns a watch of nodes that ends with ctx.
func newDrainWatch(ctx context.Context, c *client.Client, nodes []Draining) *drainWatch {
	w := &drainWatch{
		client: c, ctx: ctx, bell: make(chan struct{}, 1), news: make(chan drainNews),
		nodes: map[string]bool{}, awaited: map[string]uint64{}, followed: map[string]func(){},
	}
	for _, n := range nodes {
		w.nodes[n.ID] = true
	}
	w.streams.Go(w.followEvents)
	return w
}

// wait waits until all streams have ended. They end only after ctx has ended.
func (w *drainWatch) wait() { w.streams.Wait() }

func (w *drainWatch) ring() {
	select {
	case w.bell <- struct{}{}:
	default: // a notification is already waiting
	}
}

func (w *drainWatch) tell(n drainNews) {
	select {
	case w.news <- n:
	case <-w.ctx.Done():
	}
}

// followEvents sends a notification for each event that concerns the drains. It returns when ctx
// ends or the managers have been unreachable for too long.
func (w *drainWatch) followEvents() {
	var resumption client.Resumption
	for first := true; w.ctx.Err() == nil; first = false {
		resumption.Open()
		if first {
			resumption.Heard() // the managers have just accepted the drain, so they were reachable
		}
		err := resumption.Broke(w.ctx, w.readEvents(resumption.Heard), func() {
			w.tell(drainNews{lost: "no manager can be reached; trying again"})
		})
		if err != nil {
			w.tell(drainNews{err: err})
			return
		}
	}
}

// readEvents opens the event stream and sends notifications for its events. It also sends one
// notification when the stream is open, because events may have been missed before. The returned
// error is never nil.
func (w *drainWatch) readEvents(heard func()) error {
	// The manager answers as soon as the stream is open, so no later event is missed.
	ctx := httptrace.WithClientTrace(w.ctx, &httptrace.ClientTrace{GotFirstResponseByte: w.ring})
	in, err := w.client.Events.WatchEvents(ctx, &warrenv1.WatchEventsRequest{
		Objects: []warrenv1.EventObject{warrenv1.EventObject_EVENT_OBJECT_NODE, warrenv1.EventObject_EVENT_OBJECT_TASK},
	})
	if err != nil {
		return err
	}
	defer in.Close()
	for msg, err := range rpc.Messages(in) {
		if err != nil {
			return err
		}
		heard()
		for _, e := range msg.GetEvents() {
			w.hear(e)
		}
	}
	// A manager that shuts down may end its streams without an error.
	return connect.NewError(connect.CodeUnavailable, "the manager closed the stream")
}

// hear processes an event. If the nodes and their tasks are being read at this moment, hear also
// stores the event. Only the result of this read shows whether the event concerns a task on a
// drained node, so the method `settle` then checks the event again.
func (w *drainWatch) hear(e *warrenv1.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.looking {
		w.missed = append(w.missed, e)
	}
	w.weigh(e)
}

// weigh sends a notification if an event concerns a drained node or one of its known tasks.
func (w *drainWatch) weigh(e *warrenv1.Event) {
	id, about := e.GetObjectId(), false
	switch e.GetObject() {
	case warrenv1.EventObject_EVENT_OBJECT_NODE:
		about = w.nodes[id]
	case warrenv1.EventObject_EVENT_OBJECT_TASK:
		about = w.tasks[id]
	}
	if !about {
		return
	}
	if e.GetAction() != "removed" { // a removed object has no version to wait for
		w.awaited[id] = max(w.awaited[id], e.GetIndex())
	}
	w.ring()
}

// begin records that a read of the remaining tasks starts.
func (w *drainWatch) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.looking, w.missed = true, nil
	select {
	case <-w.bell: // the read that starts now covers this notification
	default:
	}
}

// settle processes the results of a read, and reports whether they are older than the events
// received so far.
func (w *drainWatch) settle(drains []*drain) (behind bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tasks = map[string]bool{}
	told, shown := w.awaited, map[string]bool{}
	w.awaited = map[string]uint64{}
	older := func(meta *warrenv1.Meta) {
		if version := told[meta.GetId()]; meta.GetVersion() < version {
			w.awaited[meta.GetId()] = version
		}
	}
	for _, d := range drains {
		if d.done() {
			continue
		}
		behind = behind || d.behind
		older(d.latest.GetMeta())
		for i, t := range d.left {
			older(t.GetTask().GetMeta())
			w.tasks[t.GetTask().GetMeta().GetId()] = true
			shown[t.GetTask().GetServiceId()] = shown[t.GetTask().GetServiceId()] || i < shownLeft
		}
	}
	behind = behind || len(w.awaited) > 0
	w.followServices(shown)
	w.looking = false
	for _, e := range w.missed {
		w.weigh(e)
	}
	w.missed = nil
	return behind
}

// followServices follows the services whose tasks are shown, and stops following all other
// services.
func (w *drainWatch) followServices(shown map[string]bool) {
	for id, end := range w.followed {
		if !shown[id] {
			end()
			delete(w.followed, id)
		}
	}
	for id, is := range shown {
		if !is || w.followed[id] != nil {
			continue
		}
		ctx, end := context.WithCancel(w.ctx)
		w.followed[id] = end
		w.streams.Go(func() {
			defer end()
			w.followService(ctx, id)
		})
	}
}

// followService sends a notification for each change of a service until ctx ends or the service
// cannot be read. Such an error is ignored, because what the tasks wait for is only additional
// information.
func (w *drainWatch) followService(ctx context.Context, id string) {
	var resumption client.Resumption
	for ctx.Err() == nil {
		resumption.Open()
		if err := resumption.Broke(ctx, w.readService(ctx, id, &resumption), func() {}); err != nil {
			return
		}
	}
}

// readService opens a service's stream and sends notifications for its messages. It never returns
// nil.
func (w *drainWatch) readService(ctx context.Context, id string, resumption *client.Resumption) error {
	in, err := w.client.Services.WatchService(ctx, &warrenv1.WatchServiceRequest{Ref: id})
	if err != nil {
		return err
	}
	defer in.Close()
	for msg, err := range rpc.Messages(in) {
		if err != nil {
			return err
		}
		resumption.Heard()
		w.ring()
		if msg.GetRemoved() {
			return context.Canceled
		}
	}
	return connect.NewError(connect.CodeUnavailable, "the manager closed the stream")
}
