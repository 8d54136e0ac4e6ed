package networkops_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestCreateListAndDeleteNetworks(t *testing.T) {
	// The cluster of this test has no default network, like a cluster that was created before
	// Warren had networks.
	s := Serve(t)
	for _, name := range []string{"zoo", "back"} {
		made := Must(s, s.Networks.CreateNetwork, &warrenv1.CreateNetworkRequest{Spec: &warrenv1.NetworkSpec{Name: name, Labels: map[string]string{"a": "b"}}}).GetNetwork()
		if made.GetMeta().GetId() != name || made.GetMeta().GetVersion() == 0 || made.GetSpec().GetLabels()["a"] != "b" {
			t.Errorf("made %v", made)
		}
	}
	for name, want := range map[string]string{"zoo": "already exists", "default": "already exists", "host": "choose another name", "none": "choose another name", "No": "a-z, 0-9, - and _"} {
		_, err := Call(s, s.Networks.CreateNetwork, &warrenv1.CreateNetworkRequest{Spec: &warrenv1.NetworkSpec{Name: name}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", name, err)
		}
	}
	s.Created("web", OnNetworks("zoo", "back"))
	s.Created("plain")
	s.Created("bare", func(s *warrenv1.ServiceSpec) { s.Task.Network = warrenv1.NetworkMode_NETWORK_MODE_HOST })
	var got []string
	for token := ""; ; {
		page := Must(s, s.Networks.ListNetworks, &warrenv1.ListNetworksRequest{PageSize: 2, PageToken: token})
		for _, e := range page.GetNetworks() {
			got = append(got, fmt.Sprint(e.GetNetwork().GetSpec().GetName(), e.GetServiceCount(), e.GetServices()))
		}
		if token = page.GetNextPageToken(); token == "" {
			break
		}
	}
	if want := []string{"back1 []", "default1 []", "zoo1 []"}; !slices.Equal(got, want) {
		t.Errorf("listed %q", got)
	}
	entry := Must(s, s.Networks.GetNetwork, &warrenv1.GetNetworkRequest{Ref: "default"}).GetEntry()
	if !slices.Equal(entry.GetServices(), []string{"plain"}) {
		t.Errorf("services on the default network: %v", entry)
	}
	_, err := Call(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "zoo"})
	Refused(t, err, connect.CodeFailedPrecondition, "service web is on it", "--network-rm zoo")
	_, err = Call(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "default"})
	Refused(t, err, connect.CodeFailedPrecondition, "network default cannot be deleted")
	_, err = Call(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "nope"})
	Refused(t, err, connect.CodeNotFound, "warrenctl network ls")
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", OnNetworks("back"))})
	Must(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "zoo"})
	if s.Store.Snapshot().Network("zoo") != nil {
		t.Error("it is still there")
	}
}

func TestNetworkDeletionConflictsWithServiceJoining(t *testing.T) {
	s := Serve(t, Network("shop"))
	s.Proposer.Before = func() {
		Must(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "shop"})
	}
	_, err := s.Create("web", OnNetworks("shop"))
	Refused(t, err, connect.CodeInvalidArgument, "network shop does not exist: create it with `warrenctl network create shop`, or use the network default")

	s = Serve(t, Network("shop"))
	s.Proposer.Before = func() { s.Created("web", OnNetworks("shop")) }
	_, err = Call(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "shop"})
	Refused(t, err, connect.CodeFailedPrecondition, "web")

	s = Serve(t, Network("shop"))
	s.Created("web")
	s.Proposer.Before = func() {
		Must(s, s.Networks.DeleteNetwork, &warrenv1.DeleteNetworkRequest{Ref: "shop"})
	}
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", OnNetworks("shop"))})
	Refused(t, err, connect.CodeInvalidArgument, "network shop does not exist")
}

func TestNetworkIsOnlyWrittenIfServiceJoinsIt(t *testing.T) {
	s := Serve(t, Network("default"), Network("shop"))
	version := func(name string) uint64 { return s.Store.Snapshot().Network(name).GetMeta().GetVersion() }
	was := version("default")
	s.Created("plain")
	s.Created("named", OnNetworks("default"))
	if version("default") != was {
		t.Error("the default network was touched")
	}
	s.Created("web", OnNetworks("shop"))
	was = version("shop")
	Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "web", Replicas: 5})
	if version("shop") != was {
		t.Error("a network was touched that its service was on already")
	}
}

// pong returns the results of an agent that has pinged other nodes. Only the pings to the address
// `but` have failed.
func pong(ask *warrenv1.OpenStream, but string) []*warrenv1.RelayRequest {
	list := &warrenv1.PingList{}
	for _, address := range ask.GetPing().GetAddresses() {
		p := &warrenv1.Ping{Address: address, Sent: ask.GetPing().GetCount()}
		if address != but {
			p.Received, p.Average = p.Sent, durationpb.New(time.Millisecond)
		}
		list.Pings = append(list.Pings, p)
	}
	return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Pings{Pings: list}}}
}

// check calls CheckNetwork for these nodes. It returns a map from each node's hostname to the
// results of this node's pings, as text.
func check(r *TLSServer, nodes ...string) map[string]string {
	r.T.Helper()
	client := warrenv1connect.NewNetworkServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	stream, err := rpctest.Read(client.CheckNetwork(r.T.Context(), &warrenv1.CheckNetworkRequest{Nodes: nodes, Count: 2}))
	if err != nil {
		r.T.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		r.T.Fatal(stream.Err())
	}
	expected, rows := stream.Msg().GetRows(), map[string]string{}
	for stream.Receive() {
		msg := stream.Msg()
		row := msg
		var said []string
		for _, p := range row.GetPings() {
			one := fmt.Sprintf("%s@%s %d/%d", p.GetHostname(), p.GetAddress(), p.GetReceived(), p.GetSent())
			if p.GetError() != "" {
				one = p.GetHostname() + ": " + p.GetError()
			}
			said = append(said, one)
		}
		slices.Sort(said)
		if row.GetFirewall() != "" {
			said = append(said, row.GetFirewall())
		}
		rows[row.GetHostname()] = strings.Join(append(said, row.GetError()), "; ")
	}
	if err := stream.Err(); err != nil || len(rows) != int(expected) {
		r.T.Fatalf("%d rows of %d: %v", len(rows), expected, err)
	}
	return rows
}

func TestCheckNetworkReportsPingsBetweenNodes(t *testing.T) {
	const first, second, third, down = "aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb", "cccccccccccccccc", "dddddddddddddddd"
	r := ServeTLS(t, NodeWithSubnet(first, "n1", 1), NodeWithSubnet(second, "n2", 2),
		statetest.Node(third, func(n *warrenv1.Node) {
			n.Facts.Hostname = "n3"
			n.Network = &warrenv1.NodeNetwork{Problem: "no subnet is left"}
			n.Status.Overlay = &warrenv1.OverlayStatus{Firewall: "ufw blocks port 7421/udp"}
		}),
		statetest.Node(down, func(n *warrenv1.Node) {
			n.Facts.Hostname = "n4"
			n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN
		}))
	r.Answer(first, "n1", func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest { return pong(ask, "") })
	r.Answer(second, "n2", func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest { return pong(ask, "10.208.1.1") })
	r.Answer(third, "n3", func(*warrenv1.OpenStream) []*warrenv1.RelayRequest {
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Error{Error: "there is no overlay here"}}}
	})
	got := check(r)
	for node, want := range map[string]string{
		"n1": "n2@10.208.2.1 2/2; n3: no subnet is left; ",
		"n2": "n1@10.208.1.1 0/2; n3: no subnet is left; ",
		"n3": "n1: was not tested; n2: was not tested; ufw blocks port 7421/udp; there is no overlay here",
	} {
		if got[node] != want {
			t.Errorf("%s: %q, want %q", node, got[node], want)
		}
	}
	if len(got) != 3 {
		t.Errorf("got rows of %v", got)
	}
	// If the request names a single node, this node pings all other nodes, and they ping this node.
	got = check(r, "n1")
	if got["n2"] != "n1@10.208.1.1 0/2; " || got["n1"] != "n2@10.208.2.1 2/2; n3: no subnet is left; " {
		t.Errorf("a single node: %q", got)
	}
	// The response has a row for each node that the request names, even if this node is down.
	if got = check(r, "n1", down, "n1"); len(got) != 2 || !strings.HasSuffix(got["n4"], "the node is down") {
		t.Errorf("a node that is down: %q", got)
	}
}

func TestCheckNetworkAvoidsSimultaneousHandshakes(t *testing.T) {
	const first, second, third = "aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb", "cccccccccccccccc"
	r := ServeTLS(t, NodeWithSubnet(first, "n1", 1), NodeWithSubnet(second, "n2", 2), NodeWithSubnet(third, "n3", 3))
	asked := make(chan string, 64)
	for node, hostname := range map[string]string{first: "n1", second: "n2", third: "n3"} {
		r.Answer(node, hostname, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
			addresses := slices.Sorted(slices.Values(ask.GetPing().GetAddresses()))
			asked <- fmt.Sprintf("%d x %s %s", ask.GetPing().GetCount(), hostname, addresses)
			return pong(ask, "")
		})
	}
	take := func(n int) (said []string) {
		for range n {
			said = append(said, <-asked)
		}
		slices.Sort(said)
		return said
	}
	check(r)
	// A node that has no other node to ping also receives a request: its answer shows that its
	// overlay is up.
	if got, want := take(3), []string{"1 x n1 [10.208.2.1 10.208.3.1]", "1 x n2 [10.208.3.1]", "1 x n3 []"}; !slices.Equal(got, want) {
		t.Errorf("first pings: %q", got)
	}
	if got, want := take(3), []string{"2 x n1 [10.208.2.1 10.208.3.1]", "2 x n2 [10.208.1.1 10.208.3.1]", "2 x n3 [10.208.1.1 10.208.2.1]"}; !slices.Equal(got, want) {
		t.Errorf("all pings: %q", got)
	}
	check(r, "n3")
	if got, want := take(3), []string{"1 x n1 [10.208.3.1]", "1 x n2 [10.208.3.1]", "1 x n3 []"}; !slices.Equal(got, want) {
		t.Errorf("first pings of a single node: %q", got)
	}
}

func TestNodePeersRequestedFromAgent(t *testing.T) {
	const first, second = "aaaaaaaaaaaaaaaa", "bbbbbbbbbbbbbbbb"
	r := ServeTLS(t, NodeWithSubnet(first, "n1", 1), NodeWithSubnet(second, "n2", 2))
	r.Answer(first, "n1", func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		if ask.GetPeers() == nil {
			t.Errorf("the agent was asked for %v", ask)
		}
		list := &warrenv1.PeerList{Peers: []*warrenv1.OverlayPeer{{NodeId: second, SentBytes: 7}}}
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Peers{Peers: list}}}
	})
	nodes := warrenv1connect.NewNodeServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	res, err := nodes.GetNodePeers(t.Context(), &warrenv1.GetNodePeersRequest{Ref: "n1"})
	if err != nil || len(res.GetPeers()) != 1 || res.GetPeers()[0].GetHostname() != "n2" || res.GetPeers()[0].GetSentBytes() != 7 {
		t.Errorf("told %v, %v", res, err)
	}
	r.Answer(second, "n2", func(*warrenv1.OpenStream) []*warrenv1.RelayRequest {
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Error{Error: "there is no overlay here"}}}
	})
	_, err = nodes.GetNodePeers(t.Context(), &warrenv1.GetNodePeersRequest{Ref: "n2"})
	Refused(t, err, connect.CodeUnavailable, "node n2 cannot return its peers: there is no overlay here")
}
