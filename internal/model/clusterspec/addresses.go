package clusterspec

import (
	"fmt"
	"net"
	"net/netip"
)

// CheckListen returns an error if addr is not a valid address to listen on. addr may be empty.
func CheckListen(flag, addr string) error {
	if addr == "" {
		return nil
	}
	if _, _, err := net.SplitHostPort(addr); err != nil {
		return fmt.Errorf("%s %s: it must be HOST:PORT, such as 0.0.0.0:7420", flag, addr)
	}
	return nil
}

// CheckAdvertise returns an error if other machines could not reach a manager at addr. addr may be
// empty.
func CheckAdvertise(flag, addr string) error {
	if addr == "" {
		return nil
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" || port == "" || port == "0" {
		return fmt.Errorf("%s %s: it must be HOST:PORT, such as 10.0.0.5:7420", flag, addr)
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		return fmt.Errorf("%s %s: nobody can reach a manager there, because %s means every address of the caller's own machine: give one address of this machine", flag, addr, host)
	}
	return nil
}
