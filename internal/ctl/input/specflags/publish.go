package specflags

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// publication is a port to publish.
type publication struct {
	*warrenv1.PortSpec
	host bool // only on the nodes of the tasks
}

var protocols = map[string]warrenv1.Protocol{
	"tcp": warrenv1.Protocol_PROTOCOL_TCP,
	"udp": warrenv1.Protocol_PROTOCOL_UDP,
}

// clientAddresses contains the values of client-address in the long form of --publish.
var clientAddresses = map[string]warrenv1.ClientAddress{
	"real": warrenv1.ClientAddress_CLIENT_ADDRESS_REAL,
	"node": warrenv1.ClientAddress_CLIENT_ADDRESS_NODE,
}

// ParseClientAddress parses a value of client-address.
func ParseClientAddress(text string) (warrenv1.ClientAddress, error) {
	value, known := clientAddresses[strings.ToLower(text)]
	if !known {
		return value, fmt.Errorf("client-address is %q, but must be real (tasks see the address of the client) or node (tasks see the address of the node to which the client connects)", text)
	}
	return value, nil
}

// hostMode is the prefix of a short value that publishes a port only on the nodes of the tasks.
// `service ls` uses the same prefix.
const hostMode = "host:"

// applyPorts publishes ports, on every node or only on the nodes of the tasks, and stops publishing
// ports.
func applyPorts(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	if err := removePorts(spec, c.Remove); err != nil {
		return err
	}
	set, err := f.publications(c.Set)
	if err != nil {
		return err
	}
	if c.Set != nil {
		spec.GetTask().HostPorts = nil
		if spec.GetEndpoint() != nil {
			spec.Endpoint.Ports = nil
		}
	}
	for _, p := range set { // do not merge them: managers must refuse ports that contradict each other
		*p.list(spec) = append(*p.list(spec), p.PortSpec)
	}
	added, err := f.publications(c.Add)
	if err != nil {
		return err
	}
	addPorts(spec, added)
	return nil
}

// publications parses values of the form [host:][[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL] with
// ranges, or comma-separated KEY=VALUE pairs. Both forms are Docker's, except for the prefix host.
func (f *Field) publications(values []string) (all []publication, err error) {
	for _, value := range values {
		if strings.Contains(value, "=") {
			p, err := longPublication(value)
			if err != nil {
				return nil, f.wrong(value, err)
			}
			all = append(all, p)
			continue
		}
		short, host := strings.CutPrefix(value, hostMode)
		ports, err := shortPublication(short)
		if err != nil {
			return nil, f.wrong(value, err)
		}
		for i := range ports.target.count() {
			p := &warrenv1.PortSpec{Protocol: ports.protocol, Target: ports.target.from + i, Address: ports.address}
			if ports.published.from > 0 {
				p.Published = ports.published.from + i
			}
			all = append(all, publication{PortSpec: p, host: host})
		}
	}
	return all, nil
}

// list returns the list in the service's spec to which the port belongs: there is one for ports
// that are published on every node, and one for ports that are published only on the nodes of the
// tasks.
func (p publication) list(spec *warrenv1.ServiceSpec) *[]*warrenv1.PortSpec {
	if p.host {
		return &spec.Task.HostPorts
	}
	if spec.GetEndpoint() == nil {
		spec.Endpoint = &warrenv1.EndpointSpec{}
	}
	return &spec.Endpoint.Ports
}

// formatPort returns a port in the long form of --publish.
func formatPort(p *warrenv1.PortSpec) string {
	text := fmt.Sprintf("published=%d,target=%d", p.GetPublished(), p.GetTarget())
	if p.GetProtocol() == warrenv1.Protocol_PROTOCOL_UDP {
		text += ",protocol=udp"
	}
	if p.GetName() != "" {
		text += ",name=" + p.GetName()
	}
	if p.GetAddress() != "" {
		text += ",address=" + p.GetAddress()
	}
	switch p.GetClientAddress() {
	case warrenv1.ClientAddress_CLIENT_ADDRESS_REAL:
		text += ",client-address=real"
	case warrenv1.ClientAddress_CLIENT_ADDRESS_NODE:
		text += ",client-address=node"
	}
	return text
}

// span is a range of ports.
type span struct{ from, to uint32 }

func (s span) count() uint32 { return s.to - s.from + 1 }

// mostPorts is the largest number of ports that one value may name.
const mostPorts = 256

func parseSpan(text string) (span, error) {
	from, to, ranged := strings.Cut(text, "-")
	s := span{}
	var err error
	if s.from, err = parsePort(from); err != nil {
		return s, err
	}
	if s.to = s.from; ranged {
		if s.to, err = parsePort(to); err != nil {
			return s, err
		}
	}
	switch {
	case s.to < s.from:
		return s, fmt.Errorf("the range %s ends before it begins", text)
	case s.count() > mostPorts:
		return s, fmt.Errorf("the range %s has %d ports; a service can have %d", text, s.count(), mostPorts)
	}
	return s, nil
}

func parsePort(text string) (uint32, error) {
	n, err := strconv.ParseUint(text, 10, 16)
	if err != nil || n == 0 {
		return 0, fmt.Errorf("%q is not a port from 1 to 65535", text)
	}
	return uint32(n), nil
}

// portRange is a value in the short form of --publish: ports that are published together.
type portRange struct {
	address           string // empty for all addresses
	published, target span   // published begins at 0 if Warren chooses the port
	protocol          warrenv1.Protocol
}

// shortPublication parses [[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL].
func shortPublication(value string) (p portRange, err error) {
	ports, name, _ := strings.Cut(value, "/")
	if p.protocol, err = parseProtocol(name); err != nil {
		return p, err
	}
	left, right, both := cutLast(ports)
	if !both {
		p.target, err = parseSpan(ports)
		return p, err
	}
	if p.target, err = parseSpan(right); err != nil {
		return p, err
	}
	if strings.Count(left, ":") > 1 && !strings.HasPrefix(left, "[") {
		return p, fmt.Errorf("%s is ambiguous: write IPv6 addresses in brackets, such as [2001:db8::1]:80:80", value)
	}
	if isAddress(left) {
		return p, fmt.Errorf("the published port is missing: write %[1]s:%[2]s:%[2]s, or %[1]s::%[2]s for a port that Warren chooses", left, right)
	}
	if address, published, addressed := cutLast(left); addressed {
		if p.address, err = parsePortAddress(address); err != nil {
			return p, err
		}
		left = published
	}
	if left == "" || left == "0" {
		return p, nil
	}
	if p.published, err = parseSpan(left); err == nil && p.published.count() != p.target.count() {
		err = fmt.Errorf("%s and %s have different numbers of ports", left, right)
	}
	return p, err
}

// parsePortAddress parses the address on which a port is published. The result is empty for all
// addresses, which Docker also writes as 0.0.0.0 and [::].
func parsePortAddress(text string) (string, error) {
	addr, err := netip.ParseAddr(strings.Trim(text, "[]"))
	switch {
	case err != nil:
		return "", fmt.Errorf("%q is not an IP address of the nodes", text)
	case addr.Unmap().IsUnspecified():
		return "", nil
	}
	return addr.Unmap().String(), nil
}

// cutLast cuts a text at its last colon.
func cutLast(text string) (before, after string, found bool) {
	i := strings.LastIndexByte(text, ':')
	if i < 0 {
		return text, "", false
	}
	return text[:i], text[i+1:], true
}

func isAddress(text string) bool {
	_, err := netip.ParseAddr(strings.Trim(text, "[]"))
	return err == nil
}

// parseProtocol parses a protocol. An empty name leaves the protocol unset, which means TCP.
func parseProtocol(name string) (warrenv1.Protocol, error) {
	p, known := protocols[strings.ToLower(name)]
	if !known && name != "" {
		return p, fmt.Errorf("the protocol is %q, but must be tcp or udp", name)
	}
	return p, nil
}

func longPublication(value string) (publication, error) {
	p := publication{PortSpec: &warrenv1.PortSpec{}}
	given := map[string]bool{}
	for part := range strings.SplitSeq(value, ",") {
		key, v, ok := strings.Cut(part, "=")
		if !ok {
			return p, fmt.Errorf("%q is not KEY=VALUE, such as published=8080,target=80", part)
		}
		key = strings.ToLower(strings.TrimSpace(key))
		if key == "host_ip" { // the name in Compose files
			key = "address"
		}
		if given[key] {
			return p, fmt.Errorf("%s is given twice: publish one port with each flag", key)
		}
		given[key] = true
		var err error
		switch key {
		case "published":
			if v != "0" {
				p.Published, err = parsePort(v)
			}
		case "target":
			p.Target, err = parsePort(v)
		case "protocol":
			p.Protocol, err = parseProtocol(v)
		case "mode":
			if p.host = v == "host"; !p.host && v != "ingress" {
				err = fmt.Errorf("the mode is %q, but must be ingress (open on every node) or host (open on the nodes of the tasks)", v)
			}
		case "name":
			p.Name = v
		case "address":
			p.Address, err = parsePortAddress(v)
		case "client-address":
			p.ClientAddress, err = ParseClientAddress(v)
		default:
			err = fmt.Errorf("%s is unknown: the keys are published, target, protocol, mode, name, address and client-address", key)
		}
		if err != nil {
			return p, err
		}
	}
	if p.host && p.GetClientAddress() == warrenv1.ClientAddress_CLIENT_ADDRESS_NODE {
		return p, fmt.Errorf("client-address=node is only for mode=ingress: a port that is open only on the nodes of the tasks always keeps the address of the client")
	}
	if p.Target == 0 {
		return p, fmt.Errorf("target is missing: write the port on which the program listens")
	}
	return p, nil
}

func definite(p warrenv1.Protocol) warrenv1.Protocol {
	return cmp.Or(p, warrenv1.Protocol_PROTOCOL_TCP)
}

// addPorts publishes ports. A new port replaces the ports with the same published port and mode,
// except for those on other addresses. If the new port has no published port, a port with the same
// target keeps its published port. If the new port has an address, this applies only to a port on the
// same address.
func addPorts(spec *warrenv1.ServiceSpec, ports []publication) {
	for _, p := range ports {
		list := p.list(spec)
		at := slices.IndexFunc(*list, func(is *warrenv1.PortSpec) bool {
			if p.GetPublished() == 0 {
				return definite(is.GetProtocol()) == definite(p.GetProtocol()) && is.GetTarget() == p.GetTarget() &&
					(p.GetAddress() == "" || specs.PortAddress(is.GetAddress()) == specs.PortAddress(p.GetAddress()))
			}
			return specs.NewNodePort(is).Overlaps(specs.NewNodePort(p))
		})
		switch {
		case at < 0:
			*list = append(*list, p.PortSpec)
		case p.GetPublished() != 0:
			(*list)[at] = p.PortSpec
			rest := slices.DeleteFunc((*list)[at+1:], func(is *warrenv1.PortSpec) bool {
				return specs.NewNodePort(is).Overlaps(specs.NewNodePort(p))
			})
			*list = (*list)[:at+1+len(rest)]
		default: // the published port stays
			(*list)[at].Name = cmp.Or(p.GetName(), (*list)[at].GetName())
		}
	}
}

// removePorts stops publishing the ports that --publish-rm names: TARGET[/PROTOCOL], or
// [ADDRESS:]PUBLISHED:TARGET to select one of several published ports with the same target. With the
// prefix host: it removes only ports that are published on the nodes of the tasks.
func removePorts(spec *warrenv1.ServiceSpec, values []string) error {
	for _, value := range values {
		short, hostOnly := strings.CutPrefix(value, hostMode)
		ports, err := shortPublication(short)
		if err != nil {
			return fmt.Errorf("--publish-rm %s: %w", value, err)
		}
		published, target := ports.published, ports.target
		found, hint := false, ""
		gone := func(p *warrenv1.PortSpec) bool {
			if definite(p.GetProtocol()) != definite(ports.protocol) || ports.address != "" && p.GetAddress() != ports.address {
				return false
			}
			if within := p.GetTarget() >= target.from && p.GetTarget() <= target.to; !within {
				if p.GetPublished() == target.from && target.from == target.to {
					hint = fmt.Sprintf("; to stop publishing %d, write its target, %d", p.GetPublished(), p.GetTarget())
				}
				return false
			}
			if published.from > 0 && p.GetPublished() != published.from+p.GetTarget()-target.from {
				if p.GetPublished() == 0 {
					hint = fmt.Sprintf("; Warren chose the published port of %d: write %d alone", p.GetTarget(), p.GetTarget())
				}
				return false
			}
			found = true
			return true
		}
		spec.Task.HostPorts = slices.DeleteFunc(spec.GetTask().GetHostPorts(), gone)
		if spec.GetEndpoint() != nil && !hostOnly {
			spec.Endpoint.Ports = slices.DeleteFunc(spec.GetEndpoint().GetPorts(), gone)
		}
		if !found {
			return fmt.Errorf("--publish-rm %s: this port is not published%s", value, hint)
		}
	}
	return nil
}
