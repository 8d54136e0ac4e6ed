package queue

import (
	"net/netip"
	"slices"
	"testing"
)

var (
	ports = []byte{0xc0, 0x01, 0x15, 0x38}
	// The first header has four bytes of options.
	ipv4Packet = slices.Concat([]byte{0x46, 0, 0, 0, 0, 0, 0, 0, 64, 6, 0, 0, 10, 208, 0, 2, 10, 224, 0, 1, 1, 1, 1, 0}, ports)
	ipv6Packet = slices.Concat([]byte{0x60, 0, 0, 0, 0, 20, 6, 64}, netip.MustParseAddr("fd::2").AsSlice(), netip.MustParseAddr("fd::1").AsSlice(), ports)
)

func TestParseAddresses(t *testing.T) {
	for want, data := range map[string][]byte{"10.208.0.2 10.224.0.1:5432": ipv4Packet, "fd::2 [fd::1]:5432": ipv6Packet} {
		if c, ok := parse(data); !ok || c.From.String()+" "+c.To.String() != want {
			t.Errorf("got %v, want %s", c, want)
		}
		if c, ok := parse(data[:len(data)-1]); ok {
			t.Errorf("a packet without a complete port: got %v", c)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(ipv4Packet)
	f.Add(ipv6Packet)
	f.Fuzz(func(t *testing.T, data []byte) {
		if c, ok := parse(data); ok && (!c.To.IsValid() || c.From.Is4() != c.To.Addr().Is4()) {
			t.Errorf("got %v", c)
		}
	})
}
