package clusterspec

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestClusterNetworkRefusesInvalidAddressRanges(t *testing.T) {
	for _, c := range []struct {
		network *warrenv1.ClusterNetwork
		want    string // empty for a valid range
	}{
		{nil, ""},
		{&warrenv1.ClusterNetwork{NodeRange: "172.24.0.0/14", VipRange: "10.96.0.0/24"}, ""},
		{&warrenv1.ClusterNetwork{NodeRange: "10.1.2.0/25", NodePrefix: 29}, ""},
		{&warrenv1.ClusterNetwork{NodeRange: "10.208.0.0"}, `node_range: "10.208.0.0" is not an address range: write ADDRESS/LENGTH`},
		{&warrenv1.ClusterNetwork{NodeRange: "fd00::/48"}, "node_range: fd00::/48 is not IPv4"},
		{&warrenv1.ClusterNetwork{Ipv6Range: "fd12:3456:789a::/96"}, ""},
		{&warrenv1.ClusterNetwork{Ipv6Range: "fd12:3456:789a::/64"}, "ipv6_range: fd12:3456:789a::/64: the prefix length must be 96"},
		{&warrenv1.ClusterNetwork{NodeRange: "10.209.0.0/12"}, "has address bits after its prefix: write 10.208.0.0/12"},
		{&warrenv1.ClusterNetwork{NodeRange: "127.0.0.0/12"}, "127.0.0.0/8 (loopback)"},
		{&warrenv1.ClusterNetwork{NodeRange: "169.254.0.0/16"}, "link-local"},
		{&warrenv1.ClusterNetwork{VipRange: "224.1.0.0/16"}, "(multicast), which has a special meaning: choose another range with --vip-range"},
		{&warrenv1.ClusterNetwork{NodeRange: "0.0.0.0/0"}, "overlaps 0.0.0.0/8"},
		{&warrenv1.ClusterNetwork{NodeRange: "10.0.0.0/26"}, "too small: its prefix length can be at most /25; choose a larger range with --node-range"},
		{&warrenv1.ClusterNetwork{VipRange: "10.96.0.0/25"}, "too small: its prefix length can be at most /24"},
		{&warrenv1.ClusterNetwork{NodeRange: "10.0.0.0/8"}, "vip_range: 10.224.0.0/16 overlaps the range of nodes, 10.0.0.0/8: choose another range with --vip-range, such as 172.28.0.0/16"},
		{&warrenv1.ClusterNetwork{VipRange: "10.208.0.0/16"}, "overlaps the range of nodes"},
		{&warrenv1.ClusterNetwork{NodePrefix: 15}, "node_prefix: is 15, but in the range 10.208.0.0/12 it must be from 16"},
		{&warrenv1.ClusterNetwork{NodeRange: "10.0.0.0/25"}, "is 24, but in the range 10.0.0.0/25 it must be 29, which is enough for 16 nodes: change --node-prefix"},
		{&warrenv1.ClusterNetwork{NodeRange: "10.0.0.0/22"}, "node_prefix: is 24, but in the range 10.0.0.0/22 it must be from 26"},
	} {
		got := reason.DescribeProblems(checkNetwork(ResolveNetwork(c.network)))
		if c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%v: %q, want %q", c.network, got, c.want)
		}
	}
}

func TestUpdateClusterKeepsOmittedNetworkSettings(t *testing.T) {
	was := &warrenv1.ClusterNetwork{NodeRange: "172.24.0.0/14", NodePrefix: 25, VipRange: "10.96.0.0/16", WireguardPort: 51820, KeyLife: durationpb.New(time.Hour + time.Nanosecond)}
	if got, broken := KeepNetwork(was, nil, ""); !proto.Equal(got, was) || broken != nil {
		t.Errorf("got %v and %v", got, broken)
	}
	got, broken := KeepNetwork(was, &warrenv1.ClusterNetwork{NodeRange: "172.24.0.0/14", KeyLife: durationpb.New(2 * time.Hour)}, "")
	if broken != nil || got.GetKeyLife().AsDuration() != 2*time.Hour || got.GetWireguardPort() != 51820 {
		t.Errorf("got %v and %v", got, broken)
	}
	if _, broken := KeepNetwork(was, &warrenv1.ClusterNetwork{NodeRange: "10.0.0.0/12", NodePrefix: 24, VipRange: "10.96.0.0/17"}, ""); len(broken) != 3 {
		t.Errorf("got violations %s", reason.DescribeProblems(broken))
	}
	// A cluster that was created before Warren had the overlay gets the defaults.
	if got, broken := KeepNetwork(nil, &warrenv1.ClusterNetwork{NodeRange: defaultNodeRange}, ""); !proto.Equal(got, ResolveNetwork(nil)) || broken != nil {
		t.Errorf("got %v and %v", got, broken)
	}
}

func TestRandomIPv6RangesDiffer(t *testing.T) {
	a, b := RandomIPv6Range(), RandomIPv6Range()
	if broken := checkNetwork(ResolveNetwork(&warrenv1.ClusterNetwork{Ipv6Range: a})); a == b || broken != nil {
		t.Errorf("got %s and %s: %v", a, b, broken)
	}
}
