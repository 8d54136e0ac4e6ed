package clusterops_test

import (
	"net/netip"
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nodeWithIPv6 returns a node whose agent reports this state of IPv6.
func nodeWithIPv6(id string, is warrenv1.OverlayIpv6, unrestricted bool) *warrenv1.Node {
	return statetest.Node(id, func(n *warrenv1.Node) {
		n.Status.Overlay = &warrenv1.OverlayStatus{Ipv6: is, Ipv6Unrestricted: unrestricted}
	})
}

func setIPv6Range(s *Server, r string) (string, error) {
	res, err := Call(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: &warrenv1.ClusterSpec{Network: &warrenv1.ClusterNetwork{Ipv6Range: r}}})
	return res.GetCluster().GetSpec().GetNetwork().GetIpv6Range(), err
}

func TestUpdateClusterAddsIPv6RangeOnce(t *testing.T) {
	s := Serve(t, nodeWithIPv6("n1", warrenv1.OverlayIpv6_OVERLAY_IPV6_OFF, false), nodeWithIPv6("n2", warrenv1.OverlayIpv6_OVERLAY_IPV6_FAILED, false))
	for _, none := range []string{"", "none"} {
		if got, err := setIPv6Range(s, none); err != nil || got != "" {
			t.Errorf("after %q: got %q, %v", none, got, err)
		}
	}
	first, err := setIPv6Range(s, "auto")
	if r, _ := netip.ParsePrefix(first); err != nil || r.Bits() != 96 || r != r.Masked() || r.Addr().As16()[0] != 0xfd {
		t.Fatalf("got %q, %v", first, err)
	}
	for _, same := range []string{"", "auto", first} {
		if got, err := setIPv6Range(s, same); err != nil || got != first {
			t.Errorf("after %q: got %q, %v, want %s", same, got, err, first)
		}
	}
	for _, other := range []string{"none", "fd12:3456:789a::/96"} {
		_, err := setIPv6Range(s, other)
		Refused(t, err, connect.CodeInvalidArgument, "spec.network.ipv6_range: is "+first+" and cannot be changed to "+other, "in use")
	}
}

func TestUpdateClusterNormalizesIPv6Range(t *testing.T) {
	s := Serve(t)
	_, err := setIPv6Range(s, "2001:db8::/96")
	Refused(t, err, connect.CodeInvalidArgument, "spec.network.ipv6_range", "not a range of unique local addresses")
	for _, text := range []string{"FD12:3456:789A:0::/96", "fd12:3456:789a::/96"} {
		if got, err := setIPv6Range(s, text); err != nil || got != "fd12:3456:789a::/96" {
			t.Errorf("after %q: got %q, %v", text, got, err)
		}
	}
}

func TestIPv6RangeRefusedUntilAllNodesAreReady(t *testing.T) {
	s := Serve(t, nodeWithIPv6("n1", warrenv1.OverlayIpv6_OVERLAY_IPV6_UNSPECIFIED, false),
		nodeWithIPv6("n2", warrenv1.OverlayIpv6_OVERLAY_IPV6_OFF, true), nodeWithIPv6("n3", warrenv1.OverlayIpv6_OVERLAY_IPV6_OFF, false))
	_, err := setIPv6Range(s, "auto")
	Refused(t, err, connect.CodeFailedPrecondition, "upgrade Warren on n1, or remove", "write the same rules with `ip6tables` on n2 ")
	if got := s.Store.Snapshot().Cluster().GetSpec().GetNetwork().GetIpv6Range(); got != "" {
		t.Errorf("a refused request has set the range %s", got)
	}
	// Other settings can still change.
	if _, err := setIPv6Range(s, "none"); err != nil {
		t.Error(err)
	}
}

func TestIPv6RangeWaitsForNewDataFormat(t *testing.T) {
	s := Serve(t)
	EditCluster(s, func(c *warrenv1.Cluster) { c.Format = 2 })
	_, err := setIPv6Range(s, "auto")
	Refused(t, err, connect.CodeUnavailable, "IPv6 on the overlay")
}
