package systemops

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// Time limits for an agent to measure its disk usage, and to remove images.
	diskTimeout  = 2 * time.Minute
	pruneTimeout = 10 * time.Minute
)

// Handler reports the disk usage and resource usage of nodes, and removes their unused
// images.
type Handler struct {
	warrenv1connect.UnimplementedSystemServiceHandler
	Store    *state.Store
	Exchange *relay.Exchange
}

var _ warrenv1connect.SystemServiceHandler = (*Handler)(nil)

// GetDiskUsage implements warrenv1connect.SystemServiceHandler.
func (h *Handler) GetDiskUsage(ctx context.Context, req *warrenv1.GetDiskUsageRequest, stream warrenv1connect.SystemServiceGetDiskUsageServerStream) error {
	nodes, err := namedNodes(h.Store.Snapshot(), req.GetNodes())
	if err != nil {
		return err
	}
	if err := stream.Send(&warrenv1.GetDiskUsageResponse{Nodes: uint32(len(nodes))}); err != nil {
		return err
	}
	return eachNode(ctx, nodes, func(ctx context.Context, node *warrenv1.Node) *warrenv1.GetDiskUsageResponse {
		row := &warrenv1.GetDiskUsageResponse{NodeId: node.GetMeta().GetId(), Hostname: node.GetFacts().GetHostname()}
		ask := &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Disk{Disk: &warrenv1.DiskPurpose{}}}
		row.Error = h.ask(ctx, node, diskTimeout, ask, func(m *warrenv1.RelayRequest) { row.Disk = m.GetDisk() })
		return row
	}, stream.Send)
}

// PruneImages implements warrenv1connect.SystemServiceHandler.
func (h *Handler) PruneImages(ctx context.Context, req *warrenv1.PruneImagesRequest, stream warrenv1connect.SystemServicePruneImagesServerStream) error {
	nodes, err := namedNodes(h.Store.Snapshot(), req.GetNodes())
	if err != nil {
		return err
	}
	if err := stream.Send(&warrenv1.PruneImagesResponse{Nodes: uint32(len(nodes))}); err != nil {
		return err
	}
	return eachNode(ctx, nodes, func(ctx context.Context, node *warrenv1.Node) *warrenv1.PruneImagesResponse {
		row := &warrenv1.PruneImagesResponse{NodeId: node.GetMeta().GetId(), Hostname: node.GetFacts().GetHostname()}
		ask := &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Prune{Prune: &warrenv1.PrunePurpose{DryRun: req.GetDryRun()}}}
		row.Error = h.ask(ctx, node, pruneTimeout, ask, func(m *warrenv1.RelayRequest) { row.Pruned = m.GetPruned() })
		return row
	}, stream.Send)
}

// ask sends a request to the agent of a node, and calls the function `take` for each answer. It
// returns an empty string, or the reason why an answer is missing.
func (h *Handler) ask(ctx context.Context, node *warrenv1.Node, atMost time.Duration, ask *warrenv1.OpenStream, take func(*warrenv1.RelayRequest)) string {
	if problem := requests.NotReady(node); problem != "" {
		return problem
	}
	ctx, cancel := context.WithTimeoutCause(ctx, atMost, requests.ErrNoAnswer)
	defer cancel()
	answered := false
	err := requests.AskAgent(ctx, h.Exchange, node, ask, func(m *warrenv1.RelayRequest) {
		answered = true
		take(m)
	})
	switch {
	case err != nil:
		return err.Error()
	case !answered:
		return "the node's agent ended the call without an answer"
	}
	return ""
}

// namedNodes returns the node for each reference in `refs`, without duplicates. If `refs` is empty,
// it returns all nodes.
func namedNodes(s state.Snapshot, refs []string) ([]*warrenv1.Node, error) {
	var nodes []*warrenv1.Node
	if len(refs) == 0 {
		for node := range s.Nodes() {
			nodes = append(nodes, node)
		}
		return nodes, nil
	}
	named := map[string]bool{}
	for _, ref := range refs {
		node, err := requests.FindNode(s, ref)
		if err != nil {
			return nil, err
		}
		if id := node.GetMeta().GetId(); !named[id] {
			named[id] = true
			nodes = append(nodes, node)
		}
	}
	return nodes, nil
}

// eachNode calls the function `ask` for each node, at most MaxAsked at the same time, and sends
// each answer as soon as it arrives.
func eachNode[T any](ctx context.Context, nodes []*warrenv1.Node, ask func(context.Context, *warrenv1.Node) T, send func(T) error) error {
	ctx, cancel := context.WithCancel(ctx)
	answers := make(chan T)
	var asking errgroup.Group
	asking.SetLimit(requests.MaxAsked)
	done := make(chan struct{})
	go func() { // the code below waits for this goroutine
		defer close(done)
		for _, node := range nodes {
			asking.Go(func() error {
				select {
				case answers <- ask(ctx, node):
				case <-ctx.Done():
				}
				return nil
			})
		}
	}()
	defer func() {
		cancel()
		<-done
		_ = asking.Wait() // the functions return no errors
	}()
	for range nodes {
		select {
		case answer := <-answers:
			if err := send(answer); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// defaultInterval is the time between two samples of a node's resource usage, if the request does
// not set one.
const defaultInterval = time.Second

// usagePurpose returns the request to an agent for its node's resource usage.
func usagePurpose(req *warrenv1.WatchUsageRequest, service string) *warrenv1.OpenStream {
	interval := req.GetInterval()
	if interval.AsDuration() == 0 {
		interval = durationpb.New(defaultInterval)
	}
	return &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Usage{Usage: &warrenv1.UsagePurpose{
		Interval: interval, ServiceId: service, MachinesOnly: req.GetMachinesOnly(), ByService: req.GetByService(),
	}}}
}
