// Package rules manages the kernel's packet rules on a node of the overlay: virtual addresses of
// services, published ports, masquerading, and isolation between networks.
//
// Start reading at Rules; each node has one. It chooses one of two backends, applies changes, and
// restores rules that other programs delete (watch.go). If the overlay has IPv6, a second set of rules
// follows from the same services and tasks (ipv6.go). The parts of Rules are separate packages, and
// none of them imports rules:
//
//   - traffic computes where packets may go, from the services and tasks. Its results are called
//     facts;
//   - nft applies the facts with nftables;
//   - iptables applies the facts if the kernel has no nftables, and maintains the few chains in
//     tables that other programs use too;
//   - conntrack deletes connections that can no longer continue;
//   - queue holds new connections while their service restarts (hold.go);
//   - netfilter gives access to the network namespace that contains the rules.
//
// The package owns the nftables tables warren-a and warren-b, for IPv4 and for IPv6, and the chains
// WARREN-* of iptables and ip6tables. It never changes tables and chains of another program, except for
// the policy of the chain FORWARD: see RestrictForwarding. It creates no links, routes or sysctls. The
// comment of traffic.Node lists the sysctls and routes that the rules need.
package rules
