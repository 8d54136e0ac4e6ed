package clusterspec

import (
	"cmp"
	"fmt"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Defaults of a cluster's spec. They are stored in the spec, so that users can see them. The
// defaults of a service's spec are not stored.
const (
	DefaultName              = "warren"
	defaultHeartbeatInterval = time.Second
	defaultRestartGrace      = 60 * time.Second
	defaultTaskHistory       = 5
	defaultCertificateLife   = 30 * 24 * time.Hour
)

// Resolve returns a copy of spec, which may be nil, with the defaults in its unset fields. It
// leaves node_grace unset, because a node that is certainly dead then needs less time.
func Resolve(spec *warrenv1.ClusterSpec) *warrenv1.ClusterSpec {
	resolved := &warrenv1.ClusterSpec{}
	proto.Merge(resolved, spec)
	resolved.Name = cmp.Or(resolved.GetName(), DefaultName)
	resolved.HeartbeatInterval = cmp.Or(resolved.GetHeartbeatInterval(), durationpb.New(defaultHeartbeatInterval))
	resolved.RestartGrace = cmp.Or(resolved.GetRestartGrace(), durationpb.New(defaultRestartGrace))
	resolved.CertificateLife = cmp.Or(resolved.GetCertificateLife(), durationpb.New(defaultCertificateLife))
	resolved.TaskHistory = cmp.Or(resolved.TaskHistory, proto.Uint32(defaultTaskHistory))
	resolved.Network = ResolveNetwork(resolved.GetNetwork())
	return resolved
}

// DefaultNodeGrace is how long a node may be silent if the spec does not set it.
const DefaultNodeGrace = 3500 * time.Millisecond

// NodeGrace returns the grace period: how long a node may be silent before it is down.
func NodeGrace(spec *warrenv1.ClusterSpec) time.Duration {
	return specs.Duration(spec.GetNodeGrace(), DefaultNodeGrace)
}

// New returns the spec of a new cluster: a copy of spec with the defaults, and with an IPv6 range
// unless spec asks for none.
func New(spec *warrenv1.ClusterSpec) *warrenv1.ClusterSpec {
	spec = Resolve(spec)
	spec.Network.Ipv6Range = chooseIPv6Range(cmp.Or(spec.GetNetwork().GetIpv6Range(), autoRange), RandomIPv6Range())
	return spec
}

// Check checks a spec against the rules that cannot be written in the .proto files, except those of
// the dashboard. All defaults must already be set in the spec.
func Check(spec *warrenv1.ClusterSpec) (broken []reason.Problem) {
	interval, grace := spec.GetHeartbeatInterval().AsDuration(), NodeGrace(spec)
	if grace < 2*interval {
		broken = append(broken, reason.NewProblem("node_grace",
			"must be at least twice the heartbeat interval ("+interval.String()+"), or one late heartbeat would mark a node as down",
			"spec", "node_grace"))
	}
	return slices.Concat(broken, checkNetwork(spec.GetNetwork()), checkTrustedProxies(spec.GetTrustedProxies()), checkAcme(spec.GetAcme()),
		checkTrustedCAs(spec.GetTrustedCas()))
}

// checkTrustedProxies checks the addresses of proxies. A range with all addresses is refused,
// because each client could then choose its own address, and pass the option `allow` of all routes.
func checkTrustedProxies(ranges []string) []reason.Problem {
	var broken []reason.Problem
	for i, text := range ranges {
		at := fmt.Sprintf("spec.trusted_proxies[%d]", i)
		prefix, err := netip.ParsePrefix(text)
		address, notSingle := netip.ParseAddr(text)
		switch {
		case err != nil && (notSingle != nil || address.Zone() != ""):
			broken = append(broken, reason.NewProblem("trusted_proxies", fmt.Sprintf("%q is not an address or a range of addresses: write for example 192.0.2.0/24", texts.Shorten(text, 80)), at))
		case err == nil && prefix.Bits() == 0:
			broken = append(broken, reason.NewProblem("trusted_proxies", fmt.Sprintf("%s contains all clients, which could then pretend to have any address: write the addresses of your load balancers", text), at))
		}
	}
	return broken
}

// checkAcme checks the settings of the CA that issues certificates for routes.
func checkAcme(a *warrenv1.AcmeSettings) []reason.Problem {
	var broken []reason.Problem
	if user, domain, _ := strings.Cut(a.GetEmail(), "@"); a.GetEmail() != "" && (user == "" || domain == "" || strings.ContainsAny(a.GetEmail(), " \t\r\n,<>")) {
		broken = append(broken, reason.NewProblem("acme.email", fmt.Sprintf("%q is not an e-mail address: write for example ops@example.com", a.GetEmail()), "spec.acme.email"))
	}
	if a.GetDirectory() != "" && !IsSecureURL(a.GetDirectory()) {
		const text = "%q is not the https URL of an ACME directory, such as https://acme-v02.api.letsencrypt.org/directory"
		broken = append(broken, reason.NewProblem("acme.directory", fmt.Sprintf(text, outbound.RedactURL(a.GetDirectory())), "spec.acme.directory"))
	}
	return broken
}

// IsSecureURL reports whether a text can be the URL of a CA or an identity provider. A server on the same machine,
// which is useful for tests, needs no TLS.
func IsSecureURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil || u.Fragment != "" {
		return false
	}
	if outbound.AmbiguousURL(text) && !strings.Contains(u.Host, ".") { // such as https://user:12/34@example.com
		return false
	}
	addr, err := netip.ParseAddr(u.Hostname())
	here := u.Hostname() == "localhost" || err == nil && addr.IsLoopback()
	return u.Scheme == "https" || u.Scheme == "http" && here
}
