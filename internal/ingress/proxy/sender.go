package proxy

import (
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// sender is the client of a request. If a trusted proxy has sent the request, the client is the one
// that this proxy names.
type sender struct {
	address netip.Addr // invalid if the client has no IP address
	name    string     // the address as text
	https   bool       // the client uses HTTPS, also if it ends at a trusted proxy
	proxied bool       // a trusted proxy has sent the request
}

// FromProxy reports whether a trusted proxy has sent a request.
func (p *Proxy) FromProxy(r *http.Request) bool {
	if trusted := p.trusted.Load(); trusted == nil || len(*trusted) == 0 {
		return false
	}
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return err == nil && p.trusts(from.Addr().Unmap().WithZone(""))
}

func (s sender) scheme() string {
	if s.https {
		return "https"
	}
	return "http"
}

// senderOf returns the client of a request. A trusted proxy names it in X-Forwarded-For and
// X-Forwarded-Proto. The headers X-Forwarded-Host and Forwarded are ignored even then: many load
// balancers, such as AWS's, neither set nor remove them, so any client could choose their values.
func (p *Proxy) senderOf(r *http.Request) sender {
	s := sender{name: r.RemoteAddr, https: r.TLS != nil}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		s.name = host
	}
	address, err := netip.ParseAddr(s.name)
	if err != nil {
		return s
	}
	s.address = address.Unmap().WithZone("")
	if s.proxied = p.trusts(s.address); s.proxied {
		s.address = p.clientBehind(s.address, r.Header["X-Forwarded-For"])
		scheme, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Proto"), ",") // the first one is the client's
		switch strings.ToLower(strings.TrimSpace(scheme)) {
		case "https", "wss": // Traefik sends wss for WebSockets
			s.https = true
		case "http", "ws":
			s.https = false
		}
	}
	s.name = s.address.String()
	return s
}

// clientBehind returns the last address in X-Forwarded-For that does not belong to a trusted proxy.
// The addresses before it can be invented by the client. `from` is the proxy that has sent the
// request.
func (p *Proxy) clientBehind(from netip.Addr, header []string) netip.Addr {
	for _, text := range slices.Backward(strings.Split(strings.Join(header, ","), ",")) {
		address, ok := parseForwarded(strings.TrimSpace(text))
		if !ok {
			return from
		}
		if from = address; !p.trusts(address) {
			return from
		}
	}
	return from
}

// parseForwarded parses an address in X-Forwarded-For. Some load balancers add the port of the client.
func parseForwarded(text string) (netip.Addr, bool) {
	address, err := netip.ParseAddr(strings.Trim(text, "[]"))
	if err != nil {
		var withPort netip.AddrPort
		withPort, err = netip.ParseAddrPort(text)
		address = withPort.Addr()
	}
	return address.Unmap().WithZone(""), err == nil
}

// trusts reports whether an address belongs to a proxy that may name the client of a request.
func (p *Proxy) trusts(address netip.Addr) bool {
	trusted := p.trusted.Load()
	return trusted != nil && slices.ContainsFunc(*trusted, func(prefix netip.Prefix) bool { return prefix.Contains(address) })
}

// setTrusted sets the addresses of the trusted proxies. The managers have checked them.
func (p *Proxy) setTrusted(ranges []string) {
	trusted := parsePrefixes(ranges)
	p.trusted.Store(&trusted)
}
