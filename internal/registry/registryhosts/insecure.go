package registryhosts

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/core/remotes/docker"
)

// Insecure is a set of registries. Registries on this machine's loopback addresses always belong to
// it.
type Insecure struct {
	hosts    map[string]bool // host or host:port
	networks []netip.Prefix
}

// ParseInsecure parses a list of insecure registries. An entry is a host, a host:port, or an
// address range (CIDR). A range contains registries whose names are IP addresses.
func ParseInsecure(entries []string) (Insecure, error) {
	parsed := Insecure{hosts: make(map[string]bool)}
	for _, entry := range entries {
		if strings.Contains(entry, "/") {
			network, err := netip.ParsePrefix(entry)
			if err != nil {
				return parsed, fmt.Errorf("insecure registry %q: use host, host:port or a range such as 10.0.0.0/8", entry)
			}
			parsed.networks = append(parsed.networks, network.Masked())
			continue
		}
		parsed.hosts[strings.ToLower(entry)] = true
	}
	return parsed, nil
}

// match reports whether the set contains a registry. The registry is a host or a host:port.
func (i Insecure) match(registry string) (bool, error) {
	if local, err := docker.MatchLocalhost(registry); local || err != nil {
		return local, err
	}
	registry = strings.ToLower(registry)
	host := registry
	if name, _, err := net.SplitHostPort(registry); err == nil {
		host = name
	}
	if i.hosts[registry] || i.hosts[host] {
		return true, nil
	}
	// If the host is a name and not an IP address, the variable `address` is invalid. Then no range
	// contains it.
	address, _ := netip.ParseAddr(strings.Trim(host, "[]"))
	return slices.ContainsFunc(i.networks, func(network netip.Prefix) bool {
		return network.Contains(address.Unmap())
	}), nil
}
