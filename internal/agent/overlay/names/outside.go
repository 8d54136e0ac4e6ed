package names

import (
	"context"
	"net/netip"
	"strings"
	"time"

	"github.com/miekg/dns"
)

// outsideTimeout limits how long a query for the hostname of another stack's task waits for the
// resolvers. Such hostnames must also resolve on machines whose resolvers do not answer.
const outsideTimeout = time.Second

// hidesOutsideName reports whether a query is for the hostname of another stack's task, and the asker's
// resolvers know this name too, alone or in one of the machine's search domains. The outside name then
// takes precedence: otherwise, `hostname: intranet` in one stack would redirect the requests of all others.
func (s *Server) hidesOutsideName(ctx context.Context, q dns.Question, asker netip.Addr) bool {
	name := strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(q.Name), suffix), ".")
	if host, exists := s.zone.directory.Host(name, asker); !exists || !host.Foreign {
		return false
	}
	if f, _ := s.zone.find(name, asker, true); !f.isHostname { // a service has this name
		return false
	}
	candidates := []string{name + "."}
	if conf, err := readConf(s.forwarder.hosts.path); err == nil { // hostConf logs the error
		for _, domain := range searchList(conf.Search)[1:] {
			candidates = append(candidates, name+"."+strings.ToLower(domain)+".")
		}
	}
	known := make(chan bool, len(candidates))
	for _, candidate := range candidates {
		s.forwarder.running.Go(func() {
			m, err := s.forwarder.lookUp(ctx, question{name: candidate, kind: dns.TypeA}, asker)
			known <- err == nil && m.Rcode == dns.RcodeSuccess && len(m.Answer) > 0
		})
	}
	timeout := time.After(outsideTimeout)
	for range candidates {
		select {
		case is := <-known:
			if is {
				return true
			}
		case <-timeout:
			return false
		}
	}
	return false
}

// answerWithoutHostname answers a query as if no task had its name as hostname.
func (s *Server) answerWithoutHostname(ctx context.Context, m, r *dns.Msg, asker netip.Addr) {
	if !strings.HasSuffix(strings.ToLower(r.Question[0].Name), suffix) {
		s.forwarder.answer(ctx, m, r, asker)
		return
	}
	// The client continues with its next search domain.
	m.Authoritative, m.Rcode, m.Ns = true, dns.RcodeNameError, []dns.RR{soa(apex)}
}
