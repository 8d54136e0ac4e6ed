package dualstack_test

import (
	"net/netip"
	"testing"

	"github.com/cuemby/warren/internal/model/dualstack"
)

func TestParseRange(t *testing.T) {
	for text, valid := range map[string]bool{
		"": true, "fd12:3456:789a::/96": true, "fd12::/48": false, "fd12::1/96": false, "2001:db8::/96": false,
		"10.0.0.0/8": false, "::ffff:10.0.0.0/96": false, "fd12": false,
	} {
		r, err := dualstack.ParseRange(text)
		if (err == nil) != valid || r.IsValid() != (valid && text != "") {
			t.Errorf("%q: %v, %v", text, r, err)
		}
	}
}

func TestAddressesBelongTogether(t *testing.T) {
	r := netip.MustParsePrefix("fd12:3456:789a::/96")
	ipv4, ipv6 := netip.MustParseAddr("10.208.1.2"), netip.MustParseAddr("fd12:3456:789a::ad0:102")
	if got := dualstack.Addr(r, ipv4); got != ipv6 {
		t.Errorf("%s belongs to %s, expected %s", got, ipv4, ipv6)
	}
	if got := dualstack.IPv4(r, ipv6); got != ipv4 {
		t.Errorf("%s belongs to %s, expected %s", got, ipv6, ipv4)
	}
	if got := dualstack.Prefix(r, netip.MustParsePrefix("10.208.1.0/24")); got.String() != "fd12:3456:789a::ad0:100/120" {
		t.Errorf("the subnet's addresses: %s", got)
	}
	if dualstack.Addr(netip.Prefix{}, ipv4).IsValid() || dualstack.Addr(r, ipv6).IsValid() || dualstack.IPv4(r, netip.MustParseAddr("fd13::1")).IsValid() {
		t.Error("addresses outside the overlay have a counterpart")
	}
}

func TestPublicAddress(t *testing.T) {
	for _, c := range []struct{ r, subnet, ipv4, want string }{
		{"2001:db8::/64", "10.208.1.0/24", "10.208.1.2", "2001:db8::ad0:102"},
		{"2001:db8::5:0/112", "10.208.16.0/20", "10.208.17.2", "2001:db8::5:1102"},
		{"2001:db8::ab00/120", "10.208.1.0/24", "10.208.1.2", "2001:db8::ab02"},
		{"2001:db8::/121", "10.208.1.0/24", "10.208.1.2", ""},
		{"2001:db8::/64", "10.208.1.0/24", "10.208.2.2", ""},
		{"", "10.208.1.0/24", "10.208.1.2", ""},
	} {
		r, _ := netip.ParsePrefix(c.r)
		want, _ := netip.ParseAddr(c.want)
		if got := dualstack.PublicAddr(r, netip.MustParsePrefix(c.subnet), netip.MustParseAddr(c.ipv4)); got != want {
			t.Errorf("%s in %s with the range %q: got %s, want %q", c.ipv4, c.subnet, c.r, got, c.want)
		}
	}
}

func TestPublicPrefix(t *testing.T) {
	subnet := netip.MustParsePrefix("10.208.1.0/24")
	for r, want := range map[string]string{"2001:db8::/64": "2001:db8::ad0:100/120", "2001:db8::ab00/120": "2001:db8::ab00/120", "2001:db8::/121": "invalid Prefix"} {
		if got := dualstack.PublicPrefix(netip.MustParsePrefix(r), subnet); got.String() != want {
			t.Errorf("%s: got %s, want %s", r, got, want)
		}
	}
}
