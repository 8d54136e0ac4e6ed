package traffic

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/model/dualstack"
)

// Node describes the node for which the rules are computed. The rules work only with these
// settings, which the caller must make:
//
//   - ip_forward is 1, so that the machine routes packets for its tasks;
//   - route_localnet is 1 on Bridge and Device, so that clients on 127.0.0.1 reach published
//     ports; the rules drop packets from or to 127.0.0.0/8 that arrive on these links;
//   - the VIP range has a route to Bridge, so that the machine itself can connect to VIPs;
//   - bridge-nf-call-iptables may be 0 or 1. With 1, the kernel applies the rules also to packets
//     that stay on the bridge, once to each packet.
//
// With IPv6, the machine must forward IPv6 packets too. The VIP range needs its route for IPv6, and the IPv6
// address that belongs to Addr must be an address of Bridge. bridge-nf-call-ip6tables may be 0 or 1.
//
// The kernel limits ICMPv6 errors to a task together with redirects (inet_peer_xrlim_allow in ip6_forward),
// and each packet between two tasks of one node counts as a redirect. So if such tasks exchange many
// packets, some refused UDP packets get no answer, unless net.ipv6.icmp.ratelimit is 0. Refused TCP
// connections always get one.
type Node struct {
	Bridge string // the bridge of this node's tasks
	Device string // the link to other nodes
	// Clients is the link on which nodes exchange packets of clients outside the cluster: see
	// ClientMark. It is empty if tasks on other nodes see this node's address instead of the client's.
	Clients string
	// Addr is this node's own address in Subnet.
	Addr netip.Addr
	// Subnet is this node's part of NodeRange, the address range of all nodes. VIPRange does not
	// overlap NodeRange.
	Subnet, NodeRange, VIPRange netip.Prefix
	// IPv6 is the cluster's IPv6 range, or the zero Prefix if the overlay has only IPv4. Each task, VIP
	// and node has the IPv6 address that package dualstack calculates from its IPv4 address.
	IPv6 netip.Prefix
	// PublicIPv6 is a range of public IPv6 addresses that is routed to this node, or the zero Prefix.
	// This node's tasks then also have the addresses of dualstack.PublicAddr. They can connect to the
	// outside from these addresses, which the node does not replace by its own.
	PublicIPv6 netip.Prefix
}

// Service is a service whose connections this node distributes to endpoints.
type Service struct {
	ID string
	// VIP is the service's virtual address, or the zero Addr if it has none. Connections to the VIP
	// go to an endpoint, whatever their protocol and port.
	VIP netip.Addr
	// Endpoints are the addresses of the serving tasks, on any node. All receive the same share of
	// new connections.
	Endpoints []netip.Addr
	// Shares, if there are any, are used instead of Endpoints. Each share receives new connections
	// in proportion to its weight. Shares without endpoints are ignored.
	Shares []Share
	// Starting are tasks that run, but do not serve yet. If the service has no endpoints, they receive
	// the connections to the VIP, but not those to published ports.
	Starting []netip.Addr
	// Published are the ports that are open on every address of this node, or on one of them. See
	// DNSPort for the only exception.
	Published []Published
	// Closed is for ports on which not all endpoints listen. It contains the endpoints that do not
	// listen on the port. Connections to the port go to the other endpoints.
	Closed map[Port][]netip.Addr
	// Targets is for endpoints that listen on another port than Published.Target. For each of these
	// published ports, it contains the ports of these endpoints. They are never 0.
	Targets map[NodePort]map[netip.Addr]uint16
	// IPv4Only are the endpoints and starting tasks that do not accept IPv6. Connections over IPv6
	// never go to them.
	IPv4Only []netip.Addr
	// Fixed are additional virtual addresses, each for the tasks on one network.
	Fixed []FixedAddr
	// Held is set if new TCP connections wait while the VIP or a published port has no endpoint.
	// HeldIPv6 is the same for IPv6.
	Held, HeldIPv6 bool
}

// HoldTime is how long new TCP connections wait for a service that has lost its last serving task.
const HoldTime = 5 * time.Second

// Share is a group of endpoints. The weight determines how many of the service's connections the
// group receives. Each endpoint of the group receives an equal part of them.
type Share struct {
	Weight    uint32
	Endpoints []netip.Addr
}

// Task is a task on any node.
type Task struct {
	Addr  netip.Addr
	Local bool // runs on this node
	// Networks are the ids of the task's networks. Two tasks may connect to each other if they have
	// a network in common.
	Networks []string
	// HostPorts are ports of this node that lead only to this task. Only local tasks have them.
	HostPorts []Published
	// Internal is true if the task may connect only to the tasks on its networks, and to the node's DNS
	// server. It has no effect for tasks of other nodes.
	Internal bool
	// Held is set if new TCP connections to this local task wait until its program is ready.
	Held bool
}

// Published is a port of the node whose connections go to the port Target of a task.
type Published struct {
	// Addr is the only address of the node on which the port is open, or the zero Addr for all
	// addresses. If the node does not have the address, the port is not open.
	Addr         netip.Addr
	Port, Target uint16
	Protocol     Protocol
	// KeepsClient is true if tasks see the address of the client, also those on other nodes.
	KeepsClient bool
}

// maxWeight is the largest weight of a share.
const maxWeight = 10000

// DNSPort is the port of the agent's DNS server, which listens only on Node.Addr. Services can also
// publish this port. It is then open on all other addresses of the node.
const DNSPort = 53

// Protocol is a transport protocol, identified by its number in the IP header.
type Protocol uint8

// The protocols whose ports can be published.
const (
	TCP Protocol = 6
	UDP Protocol = 17
)

func (p Protocol) String() string {
	switch p {
	case TCP:
		return "tcp"
	case UDP:
		return "udp"
	}
	return fmt.Sprintf("protocol %d", uint8(p))
}

// Set is the complete set of services and tasks that a node knows.
type Set struct {
	Services []Service
	Tasks    []Task
	// PeerPorts can be changed only with the whole set.
	PeerPorts []PeerPort
}

// Change contains services and tasks to add, replace or remove. An existing service or task is
// replaced as a whole.
type Change struct {
	Services        []Service
	RemovedServices []string
	Tasks           []Task
	// RemovedTasks are the addresses of tasks that have ended. Their connections are deleted. If a
	// task still runs but is no longer an endpoint of its service, it is withdrawn: its established
	// connections may finish.
	RemovedTasks []netip.Addr
}

// Validate returns an error for the first invalid field of a node's description.
func (n Node) Validate() error {
	for field, name := range map[string]string{"bridge": n.Bridge, "device": n.Device} {
		if name == "" || len(name) > 15 {
			return fmt.Errorf("%s %q: it must be the name of a network link, with 1 to 15 characters", field, name)
		}
	}
	for field, prefix := range map[string]netip.Prefix{"subnet": n.Subnet, "node range": n.NodeRange, "vip range": n.VIPRange} {
		if !prefix.IsValid() || !prefix.Addr().Is4() || prefix != prefix.Masked() {
			return fmt.Errorf("%s %s: it must be an IPv4 range in CIDR notation, without host bits", field, prefix)
		}
	}
	switch {
	case n.NodeRange.Bits() > n.Subnet.Bits() || !n.NodeRange.Contains(n.Subnet.Addr()):
		return fmt.Errorf("subnet %s: it must be a part of the node range %s", n.Subnet, n.NodeRange)
	case n.NodeRange.Overlaps(n.VIPRange):
		return fmt.Errorf("vip range %s: it must not overlap with the node range %s", n.VIPRange, n.NodeRange)
	case !n.Subnet.Contains(n.Addr):
		return fmt.Errorf("address %s: it must be in the subnet %s", n.Addr, n.Subnet)
	}
	return n.validIPv6()
}

func (n Node) validIPv6() error {
	r, public := n.IPv6, n.PublicIPv6
	switch {
	case r.IsValid() && (!r.Addr().Is6() || r.Bits() != dualstack.Bits || r != r.Masked()):
		return fmt.Errorf("ipv6 range %s: it must be a range of IPv6 addresses with the prefix length %d, without host bits", r, dualstack.Bits)
	case !public.IsValid():
		return nil
	case !r.IsValid():
		return fmt.Errorf("public ipv6 range %s: the overlay must have an IPv6 range too", public)
	case !public.Addr().Is6() || public != public.Masked():
		return fmt.Errorf("public ipv6 range %s: it must be an IPv6 range in CIDR notation, without host bits", public)
	case public.Bits() > dualstack.Bits+n.Subnet.Bits():
		return fmt.Errorf("public ipv6 range %s: it must have as many addresses as the subnet %s: the prefix length must be at most %d", public, n.Subnet, dualstack.Bits+n.Subnet.Bits())
	case public.Overlaps(r):
		return fmt.Errorf("public ipv6 range %s: it must not overlap with the overlay's range %s", public, r)
	}
	return nil
}

func (s Service) valid(n Node) error {
	if s.ID == "" {
		return errors.New("a service has no id")
	}
	if s.VIP.IsValid() && !n.VIPRange.Contains(s.VIP) {
		return fmt.Errorf("service %s: virtual address %s: it must be in the range %s", s.ID, s.VIP, n.VIPRange)
	}
	for _, endpoint := range slices.Concat(s.Endpoints, s.Starting) {
		if !n.NodeRange.Contains(endpoint) {
			return fmt.Errorf("service %s: endpoint %s: it must be in the range %s", s.ID, endpoint, n.NodeRange)
		}
	}
	if len(s.Shares) > 0 && len(s.Endpoints) > 0 {
		return fmt.Errorf("service %s: it can have endpoints or shares, but not both", s.ID)
	}
	for _, share := range s.Shares {
		if share.Weight > maxWeight {
			return fmt.Errorf("service %s: weight %d: it must be at most %d", s.ID, share.Weight, maxWeight)
		}
		for _, endpoint := range share.Endpoints {
			if !n.NodeRange.Contains(endpoint) {
				return fmt.Errorf("service %s: endpoint %s: it must be in the range %s", s.ID, endpoint, n.NodeRange)
			}
		}
	}
	if err := validPorts(s.Published); err != nil {
		return fmt.Errorf("published ports of service %s: %w", s.ID, err)
	}
	return nil
}

func (t Task) valid(n Node) error {
	switch {
	case !n.NodeRange.Contains(t.Addr):
		return fmt.Errorf("task %s: its address must be in the range %s", t.Addr, n.NodeRange)
	case t.Local != n.Subnet.Contains(t.Addr):
		return fmt.Errorf("task %s: an address of this node's subnet %s is required for tasks on this node, and forbidden for all other tasks", t.Addr, n.Subnet)
	case t.Addr == n.Addr:
		return fmt.Errorf("task %s: this is the node's own address: use another address in %s", t.Addr, n.Subnet)
	case !t.Local && len(t.HostPorts) > 0:
		return fmt.Errorf("task %s: runs on another node, so it cannot have host ports on this node", t.Addr)
	}
	if err := validPorts(t.HostPorts); err != nil {
		return fmt.Errorf("host ports of task %s: %w", t.Addr, err)
	}
	return nil
}

func validPorts(ports []Published) error {
	for _, p := range ports {
		if p.Port == 0 || p.Target == 0 {
			return fmt.Errorf("port %d with target %d: both must be from 1 to 65535", p.Port, p.Target)
		}
		if p.Protocol != TCP && p.Protocol != UDP {
			return fmt.Errorf("port %d: protocol %s: it must be tcp or udp", p.Port, p.Protocol)
		}
		if p.Addr != p.Addr.Unmap().WithZone("") {
			return fmt.Errorf("port %d: address %s: it must be an IPv4 address, or an IPv6 address without a zone", p.Port, p.Addr)
		}
	}
	return nil
}

// Validate returns an error for the first invalid service or task of a change. Callers check the
// whole change first, so that an invalid change is not applied in part.
func (c Change) Validate(n Node) error {
	for _, s := range c.Services {
		if err := s.valid(n); err != nil {
			return err
		}
	}
	for _, t := range c.Tasks {
		if err := t.valid(n); err != nil {
			return err
		}
	}
	return nil
}

// sortedUnique returns a sorted copy without duplicates.
func sortedUnique[T cmp.Ordered](values []T) []T {
	sorted := slices.Clone(values)
	slices.Sort(sorted)
	return slices.Compact(sorted)
}

// sortedUniqueAddrs is sortedUnique for addresses.
func sortedUniqueAddrs(values []netip.Addr) []netip.Addr {
	sorted := slices.Clone(values)
	slices.SortFunc(sorted, netip.Addr.Compare)
	return slices.Compact(sorted)
}

// Digest converts an id to a name of 16 hexadecimal digits, which nftables and iptables accept.
// These 64 bits are enough to give each network of a cluster a different name.
func Digest(id string) string {
	sum := sha256.Sum256([]byte(id))
	return hex.EncodeToString(sum[:8])
}
