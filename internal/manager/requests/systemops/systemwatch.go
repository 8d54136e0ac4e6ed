package systemops

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// lookForNodes is how often a watch checks for new nodes, and retries nodes that did not
	// answer.
	lookForNodes = 2 * time.Second
	// firstSample limits how long an agent may take to send its first sample.
	firstSample = 15 * time.Second
)

// WatchUsage implements warrenv1connect.SystemServiceHandler.
func (h *Handler) WatchUsage(ctx context.Context, req *warrenv1.WatchUsageRequest, stream warrenv1connect.SystemServiceWatchUsageServerStream) error {
	w := &usageWatch{
		service: h, req: req, seen: scope.Of(ctx, h.Store.Snapshot()),
		told: make(chan *warrenv1.WatchUsageResponse), watched: map[string]context.CancelFunc{},
	}
	nodes, err := w.nodesToWatch(h.Store.Snapshot())
	if err != nil {
		return err
	}
	if err := stream.Send(&warrenv1.WatchUsageResponse{Nodes: uint32(len(nodes))}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer w.watching.Wait()
	defer cancel()
	w.follow(ctx, nodes)
	ticker := time.NewTicker(lookForNodes)
	defer ticker.Stop()
	for {
		select {
		case response := <-w.told:
			if err := stream.Send(response); err != nil {
				return err
			}
		case <-ticker.C:
			if nodes, err = w.nodesToWatch(h.Store.Snapshot()); err != nil {
				return err
			}
			for _, gone := range w.follow(ctx, nodes) {
				if err := stream.Send(gone); err != nil {
					return err
				}
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// usageWatch is a running WatchUsage call.
type usageWatch struct {
	service  *Handler
	req      *warrenv1.WatchUsageRequest
	seen     scope.Scope
	told     chan *warrenv1.WatchUsageResponse
	watching sync.WaitGroup
	// watched contains the nodes that are watched. The function that belongs to a node ends the
	// watch of this node.
	watched map[string]context.CancelFunc
}

// nodesToWatch returns the nodes that must be watched now.
func (w *usageWatch) nodesToWatch(s state.Snapshot) (map[string]*warrenv1.Node, error) {
	nodes, err := namedNodes(s, w.req.GetNodes())
	if err != nil {
		return nil, err
	}
	var only map[string]bool
	if ref := w.req.GetService(); ref != "" {
		service, err := requests.FindService(s, ref)
		if err != nil {
			return nil, err
		}
		only = map[string]bool{}
		w.addNodesOf(only, s, service)
	} else if w.seen.Limited {
		only = map[string]bool{}
		for service := range s.Services() {
			if w.seen.Has(service.GetSpec()) {
				w.addNodesOf(only, s, service)
			}
		}
	}
	wanted := map[string]*warrenv1.Node{}
	for _, node := range nodes {
		if id := node.GetMeta().GetId(); only == nil || only[id] {
			wanted[id] = node
		}
	}
	return wanted, nil
}

// addNodesOf adds the ids of the nodes that measure a part of a service.
func (w *usageWatch) addNodesOf(nodes map[string]bool, s state.Snapshot, service *warrenv1.Service) {
	for task := range s.TasksByService(service.GetMeta().GetId()) {
		// The nodes of ended tasks still have a part of the service's last hour.
		if w.req.GetByService() || !lifecycle.Ended(task.GetStatus().GetState()) {
			nodes[task.GetNodeId()] = true
		}
	}
	if w.req.GetByService() && len(service.GetSpec().GetRoutes()) > 0 {
		for node := range netconfig.IngressNodes(s) {
			nodes[node.GetMeta().GetId()] = true
		}
	}
}

// seenPart returns the part of a sample that the caller sees. Users of a stack get their own tasks and
// services, and the size of the machine. Its load would show what other stacks do.
func (w *usageWatch) seenPart(s state.Snapshot, u *warrenv1.NodeUsage) *warrenv1.NodeUsage {
	if !w.seen.Limited || u == nil {
		return u
	}
	hidden := func(service string) bool { return !w.seen.Has(s.Service(service).GetSpec()) }
	part := &warrenv1.NodeUsage{
		At: u.GetAt(), TotalNanoCpus: u.GetTotalNanoCpus(), TotalMemoryBytes: u.GetTotalMemoryBytes(),
		Tasks:    slices.DeleteFunc(u.GetTasks(), func(t *warrenv1.TaskUsage) bool { return hidden(t.GetServiceId()) }),
		Services: slices.DeleteFunc(u.GetServices(), func(o *warrenv1.ServiceUsage) bool { return hidden(o.GetServiceId()) }),
	}
	for _, earlier := range u.GetHistory() {
		part.History = append(part.History, w.seenPart(s, earlier))
	}
	return part
}

// follow starts watching the given nodes that are not watched yet. It stops watching all other
// nodes, and returns a response for each node that it stops watching.
func (w *usageWatch) follow(ctx context.Context, nodes map[string]*warrenv1.Node) (gone []*warrenv1.WatchUsageResponse) {
	for id, end := range w.watched {
		if nodes[id] == nil {
			end()
			delete(w.watched, id)
			gone = append(gone, &warrenv1.WatchUsageResponse{NodeId: id, Gone: true})
		}
	}
	for id, node := range nodes {
		if w.watched[id] != nil {
			continue
		}
		watching, end := context.WithCancel(ctx)
		w.watched[id] = end
		w.watching.Go(func() {
			defer end()
			w.watch(watching, node)
		})
	}
	return gone
}

// watch sends the samples of a node until ctx ends. While the node does not answer, it sends the
// reason and tries again.
func (w *usageWatch) watch(ctx context.Context, node *warrenv1.Node) {
	id, last := node.GetMeta().GetId(), ""
	for {
		if now := w.service.Store.Snapshot().Node(id); now != nil {
			node = now
		}
		problem := requests.NotReady(node)
		if problem == "" {
			problem = w.listen(ctx, node, func() { last = "" })
		}
		if problem != last {
			last = problem
			w.send(ctx, node, &warrenv1.WatchUsageResponse{Error: problem})
		}
		timer := time.NewTimer(lookForNodes)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

// listen forwards the samples of a node to the client until the node's stream ends, and returns why
// the stream ended. It calls the function `heard` for each sample.
func (w *usageWatch) listen(ctx context.Context, node *warrenv1.Node, heard func()) (problem string) {
	service := ""
	if ref := w.req.GetService(); ref != "" {
		found, err := requests.FindService(w.service.Store.Snapshot(), ref)
		if err != nil {
			return err.Error()
		}
		service = found.GetMeta().GetId()
	}
	stream, err := w.service.Exchange.Open(ctx, node.GetMeta().GetId(), usagePurpose(w.req, service))
	if err != nil {
		return err.Error()
	}
	defer stream.Close()
	silence := firstSample + w.req.GetInterval().AsDuration()
	for {
		waiting, cancel := context.WithTimeoutCause(ctx, silence, requests.ErrNoAnswer)
		m, err := stream.Receive(waiting)
		if err != nil {
			err = requests.AnswerError(waiting, err)
		}
		cancel()
		if errors.Is(err, io.EOF) {
			return "the node's agent ended the stream"
		}
		if err != nil {
			return err.Error()
		}
		heard()
		w.send(ctx, node, &warrenv1.WatchUsageResponse{Usage: w.seenPart(w.service.Store.Snapshot(), m.GetUsage())})
	}
}

func (w *usageWatch) send(ctx context.Context, node *warrenv1.Node, response *warrenv1.WatchUsageResponse) {
	response.NodeId, response.Hostname = node.GetMeta().GetId(), node.GetFacts().GetHostname()
	select {
	case w.told <- response:
	case <-ctx.Done():
	}
}
