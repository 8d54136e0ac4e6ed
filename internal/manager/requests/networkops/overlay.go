package networkops

import (
	"cmp"
	"context"
	"iter"
	"net/netip"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

const (
	// A node pings all other nodes at the same time, and sends each of them at least one ping a
	// second. If it sends n pings to each node, it may take pingTimeout + n × pingInterval.
	pingTimeout  = 20 * time.Second
	pingInterval = time.Second
	// handshakeTimeout limits the first pings, which set up the connections between the nodes. It
	// must not be longer than a node may take for all its pings (pingTimeout).
	handshakeTimeout = 5 * time.Second
	// defaultPings is how many times each node pings each other node.
	defaultPings = 3
)

// CheckNetwork implements warrenv1connect.NetworkServiceHandler.
func (h *Handler) CheckNetwork(ctx context.Context, req *warrenv1.CheckNetworkRequest, stream warrenv1connect.NetworkServiceCheckNetworkServerStream) error {
	s := h.Store.Snapshot()
	check, err := newCheck(s, req)
	if err != nil {
		return err
	}
	if err := stream.Send(&warrenv1.CheckNetworkResponse{Rows: uint32(len(check.nodes))}); err != nil {
		return err
	}
	check.handshake(ctx, h.Exchange)
	ctx, cancel := context.WithCancel(ctx)
	rows := make(chan *warrenv1.CheckNetworkResponse)
	var asking errgroup.Group
	asking.SetLimit(requests.MaxAsked)
	done := make(chan struct{})
	go func() { // the code below waits for this goroutine
		defer close(done)
		for _, node := range check.nodes {
			asking.Go(func() error {
				select {
				case rows <- check.row(ctx, h.Exchange, node):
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
	for range check.nodes {
		select {
		case row := <-rows:
			if err := stream.Send(row); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// check is one run of CheckNetwork, in which nodes ping each other on the overlay.
type check struct {
	nodes []*warrenv1.Node
	// alone is set if the request names a single node. This node then pings all other nodes, and
	// they ping this node.
	alone *warrenv1.Node
	count uint32
}

// newCheck finds the nodes that will ping each other.
func newCheck(s state.Snapshot, req *warrenv1.CheckNetworkRequest) (*check, error) {
	c := &check{count: cmp.Or(req.GetCount(), defaultPings)}
	named := map[string]bool{}
	for _, ref := range req.GetNodes() {
		node, err := requests.FindNode(s, ref)
		if err != nil {
			return nil, err
		}
		if id := node.GetMeta().GetId(); !named[id] {
			named[id] = true
			c.nodes = append(c.nodes, node)
		}
	}
	if len(c.nodes) > 1 {
		return c, nil
	}
	if len(c.nodes) == 1 {
		c.alone = c.nodes[0]
	}
	for node := range s.Nodes() {
		if node.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY && !named[node.GetMeta().GetId()] {
			c.nodes = append(c.nodes, node)
		}
	}
	return c, nil
}

// handshake makes one node of each pair ping the other node, so that all nodes are connected before
// the measured pings start. The results of these first pings are not used.
//
// Without them, CheckNetwork could report a fault that it has caused itself. Two nodes need a new
// WireGuard handshake after 3 min without packets (REJECT_AFTER_TIME). If both nodes start this
// handshake at the same time, neither accepts the other's answer, and they have no connection until
// REKEY_TIMEOUT (5 s) has passed.
func (c *check) handshake(ctx context.Context, exchange *relay.Exchange) {
	ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, requests.ErrNoAnswer)
	defer cancel()
	var asking errgroup.Group
	asking.SetLimit(requests.MaxAsked)
	for _, node := range c.nodes {
		if node.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY {
			continue
		}
		ask := &warrenv1.PingPurpose{Count: 1}
		for other := range c.pingedBy(node) {
			if address, _ := overlayAddress(other); address != "" && node.GetMeta().GetId() < other.GetMeta().GetId() {
				ask.Addresses = append(ask.Addresses, address)
			}
		}
		// Also send the request to a node that has no other node to ping. The node answers when its
		// overlay is up. Before that, the pings of the other nodes would fail.
		asking.Go(func() error {
			_ = requests.AskAgent(ctx, exchange, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Ping{Ping: ask}}, func(*warrenv1.RelayRequest) {})
			return nil
		})
	}
	_ = asking.Wait()
}

// pingedBy returns the nodes that a node pings.
func (c *check) pingedBy(node *warrenv1.Node) iter.Seq[*warrenv1.Node] {
	return func(yield func(*warrenv1.Node) bool) {
		for _, other := range c.nodes {
			if other == node || c.alone != nil && c.alone != node && c.alone != other {
				continue
			}
			if !yield(other) {
				return
			}
		}
	}
}

// row makes one node ping the other nodes. It returns the results, which are one row of the
// response.
func (c *check) row(ctx context.Context, exchange *relay.Exchange, node *warrenv1.Node) *warrenv1.CheckNetworkResponse {
	row := &warrenv1.CheckNetworkResponse{
		NodeId: node.GetMeta().GetId(), Hostname: node.GetFacts().GetHostname(), Firewall: node.GetStatus().GetOverlay().GetFirewall(),
		ClientProblem: node.GetStatus().GetOverlay().GetClientProblem(), Ipv6Problem: node.GetStatus().GetOverlay().GetIpv6Problem(),
	}
	ask, at := &warrenv1.PingPurpose{Count: c.count}, map[string]*warrenv1.Ping{}
	for other := range c.pingedBy(node) {
		ping := &warrenv1.Ping{NodeId: other.GetMeta().GetId(), Hostname: other.GetFacts().GetHostname()}
		row.Pings = append(row.Pings, ping)
		if ping.Address, ping.Error = overlayAddress(other); ping.GetAddress() != "" {
			ask.Addresses = append(ask.Addresses, ping.GetAddress())
			at[ping.GetAddress()] = ping
			ping.Error = "was not tested"
		}
	}
	if now := node.GetStatus().GetState(); now != warrenv1.NodeState_NODE_STATE_READY {
		row.Error = "the node is " + texts.Enum(now)
		return row
	}
	if len(ask.GetAddresses()) == 0 {
		return row
	}
	ctx, cancel := context.WithTimeoutCause(ctx, pingTimeout+time.Duration(c.count)*pingInterval, requests.ErrNoAnswer)
	defer cancel()
	err := requests.AskAgent(ctx, exchange, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Ping{Ping: ask}}, func(m *warrenv1.RelayRequest) {
		for _, told := range m.GetPings().GetPings() {
			if ping := at[told.GetAddress()]; ping != nil {
				ping.Sent, ping.Received, ping.Error = told.GetSent(), told.GetReceived(), told.GetError()
				ping.Min, ping.Average, ping.Max = told.GetMin(), told.GetAverage(), told.GetMax()
				ping.Mtu, ping.LinkMtu = told.GetMtu(), told.GetLinkMtu()
			}
		}
	})
	if err != nil {
		row.Error = err.Error()
	}
	return row
}

// overlayAddress returns a node's own address on the overlay: the first address of its subnet. If
// the node has no such address, `problem` says why.
func overlayAddress(n *warrenv1.Node) (address, problem string) {
	subnet, err := netip.ParsePrefix(n.GetNetwork().GetSubnet())
	if err != nil {
		return "", cmp.Or(n.GetNetwork().GetProblem(), "the node has no subnet yet")
	}
	return subnet.Masked().Addr().Next().String(), ""
}
