package portforward

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Port is a local port and the port of the task to which its connections go.
type Port struct {
	// Addresses are the local addresses. If `optional` is set, addresses that this machine does not
	// have are ignored.
	Addresses []netip.Addr
	Local     uint16 // 0: a free port
	Remote    uint16
	Protocol  warrenv1.Protocol
	optional  bool
}

var localhost = []netip.Addr{netip.AddrFrom4([4]byte{127, 0, 0, 1}), netip.IPv6Loopback()}

// Parse reads ports of the form [ADDRESS:][LOCAL:]REMOTE[/udp]. The parameter `addresses` contains
// the local addresses for ports that name no address. If `addresses` is empty, these ports listen
// on localhost.
func Parse(addresses, ports []string) ([]Port, error) {
	common := Port{Addresses: localhost, optional: true}
	if len(addresses) > 0 {
		common = Port{}
	}
	for _, text := range addresses {
		more, err := parseAddress(text)
		if err != nil {
			return nil, err
		}
		common.Addresses = append(common.Addresses, more.Addresses...)
		common.optional = common.optional || more.optional
	}
	var all []Port
	for _, text := range ports {
		p, err := parsePort(common, text)
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

// parseAddress returns a Port with only its addresses.
func parseAddress(text string) (Port, error) {
	if text == "localhost" {
		return Port{Addresses: localhost, optional: true}, nil
	}
	address, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(text, "["), "]"))
	if err != nil {
		return Port{}, fmt.Errorf("%q is not an IP address of this machine, such as 127.0.0.1 or 0.0.0.0", text)
	}
	return Port{Addresses: []netip.Addr{address}}, nil
}

func parsePort(p Port, text string) (Port, error) {
	invalid := func() (Port, error) {
		return Port{}, fmt.Errorf("%q is not a port: write [ADDRESS:][LOCAL:]REMOTE[/udp], such as 5432, 8080:80 or 5353:53/udp", text)
	}
	rest, protocol, named := strings.Cut(text, "/")
	switch protocol {
	case "udp":
		p.Protocol = warrenv1.Protocol_PROTOCOL_UDP
	case "tcp", "":
		p.Protocol = warrenv1.Protocol_PROTOCOL_TCP
	}
	if named && protocol != "udp" && protocol != "tcp" {
		return invalid()
	}
	before, remote := cutLast(rest)
	number, err := strconv.ParseUint(remote, 10, 16)
	if err != nil || number == 0 {
		return invalid()
	}
	p.Remote = uint16(number)
	p.Local = p.Remote
	if before == nil {
		return p, nil
	}
	address, local := cutLast(*before)
	if number, err := strconv.ParseUint("0"+local, 10, 16); err == nil { // without LOCAL, as in :80, a free port is chosen
		p.Local = uint16(number)
	} else {
		address = before // ADDRESS:REMOTE
	}
	if address == nil {
		return p, nil
	}
	at, err := parseAddress(*address)
	if err != nil {
		return Port{}, fmt.Errorf("port %s: %w", text, err)
	}
	p.Addresses, p.optional = at.Addresses, at.optional
	return p, nil
}

// cutLast splits a text at its last colon. The part before is nil if there is no colon.
func cutLast(text string) (before *string, after string) {
	if i := strings.LastIndexByte(text, ':'); i >= 0 {
		return new(text[:i]), text[i+1:]
	}
	return nil, text
}

func (p Port) network() string {
	if p.Protocol == warrenv1.Protocol_PROTOCOL_UDP {
		return "udp"
	}
	return "tcp"
}

// describe returns the text in which kubectl also reports a forwarded port.
func (p Port) describe(local net.Addr) string {
	text := fmt.Sprintf("%s -> %d", local, p.Remote)
	if p.network() == "udp" {
		text += "/udp"
	}
	return text
}
