package names

import (
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

// foreignHosts is a directory in which a task of another stack has each of some hostnames.
type foreignHosts struct{ *directory }

func (foreignHosts) Host(name string, _ netip.Addr) (Service, bool) {
	known := name == "intranet" || name == "wiki" || name == "kafka" || name == "web"
	return Service{Foreign: true, Tasks: []Task{{1, "b.1", addr("10.208.9.2")}}}, known
}

func TestOutsideNameTakesPrecedenceOverForeignHostname(t *testing.T) {
	t.Parallel()
	s := startServer(t, foreignHosts{cluster()}, startUpstream(t, "127.0.1.1:0", func(r *dns.Msg, overTCP bool) *dns.Msg {
		switch r.Question[0].Name {
		case "intranet.", "wiki.corp.example.", "web.":
			return says("192.0.2.1", 60)(r, overTCP)
		}
		return failsWith(dns.RcodeNameError)(r, overTCP)
	}))
	for name, want := range map[string]string{
		"intranet": "192.0.2.1", "kafka": "10.208.9.2", "kafka.warren.internal": "10.208.9.2", "web": "10.224.0.5",
	} {
		mustAnswer(t, ask(t, s, "udp", query(name, dns.TypeA)), "A "+want)
	}
	for _, name := range []string{"intranet.warren.internal", "wiki.warren.internal"} {
		if m := ask(t, s, "udp", query(name, dns.TypeA)); m.Rcode != dns.RcodeNameError {
			t.Errorf("%s: got %v, want that the name does not exist", name, m)
		}
	}

	silent := startServer(t, foreignHosts{cluster()}, startUpstream(t, "127.0.1.1:0", saysNothing))
	mustAnswer(t, ask(t, silent, "udp", query("kafka", dns.TypeA)), "A 10.208.9.2")
}
