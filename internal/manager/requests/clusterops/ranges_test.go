package clusterops

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/clusterspec"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// table is the content of /proc/net/route on a little-endian machine.
const table = `Iface	Destination	Gateway 	Flags	RefCnt	Use	Metric	Mask		MTU	Window	IRTT
eth0	00000000	010200C0	0003	0	0	0	00000000	0	0	0
eth0	000200C0	00000000	0001	0	0	0	00FFFFFF	0	0	0
tun0	0000E00A	0101A8C0	0003	0	0	0	0000F0FF	0	0	0
*	0000D00A	00000000	0201	0	0	0	0000F0FF	0	0	0
*	0000000A	00000000	0001	0	0	0	000000FF	0	0	0
*	0003600A	00000000	0001	0	0	0	00FFFFFF	0	0	0
tun0	00000000	0101A8C0	0003	0	0	0	00000080	0	0	0
tun0	00000080	0101A8C0	0003	0	0	0	00000080	0	0	0
nonsense
`

func TestReadKernelRoutingTable(t *testing.T) {
	var got []string
	for _, r := range readRoutes(table) {
		got = append(got, r.to.String()+r.by)
	}
	want := []string{
		"192.0.2.0/24 on eth0", "10.224.0.0/12 via 192.168.1.1 on tun0", "10.208.0.0/12, which refuses packets",
		"10.0.0.0/8, which refuses packets", "10.96.3.0/24, which refuses packets",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
	for _, broken := range []string{"", "\n\n", "a b c d e f g h", "eth0 0 0 0 0 0 0 FF"} {
		if got := readRoutes(broken); len(got) > 0 {
			t.Errorf("%q is %v", broken, got)
		}
	}
}

func TestAddressRangeRefusedIfMachineHasRouteToIt(t *testing.T) {
	path := t.TempDir()
	if err := os.WriteFile(filepath.Join(path, "route"), []byte(table), 0o600); err != nil {
		t.Fatal(err)
	}
	err := checkRoutes(clusterspec.ResolveNetwork(nil), path)
	if err == nil || !strings.Contains(err.Error(), "spec.network.vip_range: 10.224.0.0/16 conflicts with this machine's route to 10.224.0.0/12 via 192.168.1.1 on tun0: choose another range with --vip-range") {
		t.Errorf("got %v", err)
	}
	if strings.Contains(err.Error(), "node_range") {
		t.Errorf("the nodes' range has no conflict: %v", err)
	}
	err = checkRoutes(clusterspec.ResolveNetwork(&warrenv1.ClusterNetwork{VipRange: "10.96.0.0/16"}), path)
	if err == nil || !strings.Contains(err.Error(), "10.96.0.0/16 conflicts with this machine's route to 10.96.3.0/24, which refuses packets: choose another range") {
		t.Errorf("a part of a refused range: %v", err)
	}
	// A route that refuses packets to the whole range, or to a larger range, does not conflict. A
	// default route that is split into two halves does not conflict either.
	if err := checkRoutes(clusterspec.ResolveNetwork(&warrenv1.ClusterNetwork{VipRange: "10.97.0.0/16"}), path); err != nil {
		t.Errorf("a free range: %v", err)
	}
	if err := checkRoutes(clusterspec.ResolveNetwork(nil), path+"-none"); err != nil {
		t.Errorf("without IPv4: %v", err)
	}
}

// ipv6Table is the content of /proc/net/ipv6_route.
const ipv6Table = `fd1234560000000000000000000000000 30 00000000000000000000000000000000 00 00000000000000000000000000000000 00000100 00000001 00000000 00000001     eth0
fd123456789a00000000000000000000 30 00000000000000000000000000000000 00 fe800000000000000000000000000001 00000400 00000001 00000000 00000003     eth0
fd000000000000000000000000000000 08 00000000000000000000000000000000 00 fe800000000000000000000000000001 00000400 00000001 00000000 00000003     tun0
fd000000000000010000000000000000 60 00000000000000000000000000000000 00 00000000000000000000000000000000 00000400 00000001 00000000 00200200       lo
fe800000000000000000000000000000 40 00000000000000000000000000000000 00 00000000000000000000000000000000 00000100 00000001 00000000 00000001     eth0
00000000000000000000000000000000 00 00000000000000000000000000000000 00 00000000000000000000000000000000 ffffffff 00000001 00000000 00200200       lo
`

func TestReadKernelIPv6RoutingTable(t *testing.T) {
	var got []string
	for _, r := range readIPv6Routes(ipv6Table) {
		got = append(got, r.to.String()+r.by)
	}
	if want := []string{"fd12:3456:789a::/48 via fe80::1 on eth0", "fd00:0:0:1::/96, which refuses packets", "fe80::/64 on eth0"}; !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestIPv6RangeRefusedIfMachineHasRouteToIt(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "ipv6_route"), []byte(ipv6Table), 0o600); err != nil {
		t.Fatal(err)
	}
	err := checkRoutes(clusterspec.ResolveNetwork(&warrenv1.ClusterNetwork{Ipv6Range: "fd12:3456:789a:1::/96"}), dir)
	if err == nil || !strings.Contains(err.Error(), "spec.network.ipv6_range: fd12:3456:789a:1::/96 conflicts with this machine's route to fd12:3456:789a::/48 via fe80::1 on eth0: choose another range with --ipv6-range") {
		t.Errorf("got %v", err)
	}
	for _, free := range []string{"", "fd13::/96", "fd00:0:0:1::/96"} {
		if err := checkRoutes(clusterspec.ResolveNetwork(&warrenv1.ClusterNetwork{Ipv6Range: free}), dir); err != nil {
			t.Errorf("range %q: %v", free, err)
		}
	}
}
