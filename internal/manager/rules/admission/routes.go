package admission

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// webPorts are the ports on which warren-ingress receives requests. HTTP/3 uses UDP.
var webPorts = []specs.Port{
	{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Number: 80},
	{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Number: 443},
	{Protocol: warrenv1.Protocol_PROTOCOL_UDP, Number: 443},
}

// claimRoutes returns an error if another service has one of the routes that the spec adds, if a
// secret of a route does not exist, or if warren-ingress cannot receive web requests because a
// service publishes its ports. If a route uses a secret that the service's routes did not use
// before, the transaction also writes this secret, so that nobody can delete the secret at the same
// time. If the spec adds routes, the transaction also writes the cluster object.
func claimRoutes(s state.Snapshot, t *state.Transaction, before *warrenv1.Service, spec *warrenv1.ServiceSpec) error {
	if len(spec.GetRoutes()) == 0 {
		return nil
	}
	if err := claimRouteSecrets(s, t, before.GetSpec(), spec); err != nil {
		return err
	}
	if err := claimErrorPages(s, t, before.GetSpec(), spec); err != nil {
		return err
	}
	had := map[string]bool{}
	for _, r := range before.GetSpec().GetRoutes() {
		had[specs.RouteAddress(r)] = true
	}
	fresh := map[string]bool{}
	for _, r := range spec.GetRoutes() {
		if address := specs.RouteAddress(r); !had[address] {
			fresh[address] = true
		}
	}
	if len(fresh) == 0 {
		return nil
	}
	dashboard := s.Cluster().GetSpec().GetDashboard().GetHost()
	for _, r := range spec.GetRoutes() {
		// The browser would send the service the cookies of people who have signed in.
		if fresh[specs.RouteAddress(r)] && r.GetHost() == dashboard {
			return refusal.Errorf(refusal.Exists, "the requests for %s go to the dashboard of the cluster: choose another host name", dashboard)
		}
	}
	for other := range s.Services() {
		if other.GetMeta().GetId() == before.GetMeta().GetId() {
			continue
		}
		for _, r := range other.GetSpec().GetRoutes() {
			if address := specs.RouteAddress(r); fresh[address] {
				return routeTaken(address, other, before, spec.GetName())
			}
		}
	}
	// This write changes nothing. But if another transaction adds a route at the same time, only
	// one of the two succeeds. The other one is decided again, and then finds a route that is
	// taken.
	state.Update(t, s.Cluster(), func(*warrenv1.Cluster) {})
	if netconfig.CertificateNode(s) == nil {
		return nil // no node has warren-ingress yet: users receive IngressProblem as a warning
	}
	if port, by := webPortPublisher(s, before, spec); by != nil {
		return refusal.Errorf(refusal.NotPossibleNow, "%s", webPortPublished(port, by))
	}
	return nil
}

// FreeForDashboard returns an error if a service has a route of a host name. The transaction must
// write the cluster object, like claimRoutes.
func FreeForDashboard(s state.Snapshot, host string) error {
	for service := range s.Services() {
		for _, r := range service.GetSpec().GetRoutes() {
			if r.GetHost() == host {
				return refusal.Errorf(refusal.Exists, "the requests for %s already go to service %s: choose another host name for the dashboard", host, service.GetSpec().GetName())
			}
		}
	}
	return nil
}

// routeTaken returns the error for a route of the service `name` that the service `by` has.
// `before` is nil if the service `name` does not exist yet.
func routeTaken(address string, by, before *warrenv1.Service, name string) error {
	if by.GetRemoving() {
		return refusal.Errorf(refusal.Exists, "the requests for %s go to service %s, which is still being removed: wait until `warrenctl service ls` no longer shows it", address, by.GetSpec().GetName())
	}
	move := fmt.Sprintf("run `warrenctl route move %s %s` to move them without losing any", address, name)
	if before == nil {
		move = "create this service without the route, and later " + move
	}
	return taken(by, fmt.Sprintf("the requests for %s already go to service %s", address, by.GetSpec().GetName()), "choose another host name or path", move)
}

func claimRouteSecrets(s state.Snapshot, t *state.Transaction, before, spec *warrenv1.ServiceSpec) error {
	used := map[string]bool{}
	for name := range specs.RouteSecrets(before) {
		used[name] = true
	}
	for _, u := range spec.GetTask().GetContainer().GetSecrets() { // assignSecrets may have written it already
		if u.GetKind() != warrenv1.SecretKind_SECRET_KIND_CONFIG {
			used[u.GetName()] = true
		}
	}
	var broken problems
	for i, r := range spec.GetRoutes() {
		for _, use := range []struct{ field, name string }{{"auth_secret", r.GetAuthSecret()}, {"certificate_secret", r.GetCertificateSecret()}} {
			if use.name == "" {
				continue
			}
			secret := s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, use.name))
			if secret == nil {
				broken.add("secrets", fmt.Sprintf("routes[%d].%s", i, use.field), "secret %s does not exist: create it with `warrenctl secret create %[1]s FILE`", use.name)
			} else if !used[use.name] && isForBackups(s, secret) {
				broken.add("secrets", fmt.Sprintf("routes[%d].%s", i, use.field), "%s", onlyForBackups(use.name))
			} else if !used[use.name] {
				used[use.name] = true
				state.Update(t, secret, func(*warrenv1.Secret) {})
			}
		}
	}
	return broken.err()
}

// claimErrorPages is like claimRouteSecrets, for the configs with error pages.
func claimErrorPages(s state.Snapshot, t *state.Transaction, before, spec *warrenv1.ServiceSpec) error {
	used := slices.Collect(specs.RouteConfigs(before))
	var broken problems
	for i, r := range spec.GetRoutes() {
		for _, page := range r.GetErrorPages() {
			name, field := page.GetConfig(), fmt.Sprintf("routes[%d].error_pages", i)
			id := specs.SecretID(warrenv1.SecretKind_SECRET_KIND_CONFIG, name)
			switch config := s.Secret(id); {
			case name == "":
			case config == nil:
				broken.add("secrets", field, "config %s does not exist: create it with `warrenctl config create %[1]s FILE`", name)
			case config.GetSpec().GetTemplate():
				broken.add("secrets", field, "config %s is a template for tasks: use a config with plain HTML", name)
			case !slices.Contains(used, name) && !specs.UsesSecret(spec.GetTask(), id): // assignSecrets may have written it already
				used = append(used, name)
				state.Update(t, config, func(*warrenv1.Secret) {})
			}
		}
	}
	return broken.err()
}

// leaveWebPorts returns an error if a service newly publishes a port of warren-ingress on all nodes
// while a node has warren-ingress. The packet rules of the nodes would send the web requests to
// this service.
func leaveWebPorts(s state.Snapshot, fresh []specs.Publication) error {
	node := netconfig.CertificateNode(s)
	if node == nil {
		return nil
	}
	for _, p := range fresh {
		if port := specs.NewNodePort(p); p.Ingress && slices.Contains(webPorts, port.Port) {
			conflict := fmt.Sprintf("port %s belongs to warren-ingress, which receives the web requests of the cluster on node %s", port, cmp.Or(node.GetFacts().GetHostname(), node.GetMeta().GetId()))
			e := refusal.Errorf(refusal.NotPossibleNow, "%s: use a route instead, such as `--route shop.example.com=%d`, or publish another port", conflict, p.GetTarget())
			e.Taken = &refusal.Taken{Conflict: conflict, Instead: fmt.Sprintf("use a route instead, such as shop.example.com=%d below x-warren.routes, or publish another port", p.GetTarget())}
			return e
		}
	}
	return nil
}

// webPortPublisher returns a service that publishes a port of warren-ingress on all nodes, and this
// port. It returns nil if there is none. If a service is being changed, `changed` is this service,
// and `spec` is its new spec, which replaces the spec in the state. Otherwise both are nil.
func webPortPublisher(s state.Snapshot, changed *warrenv1.Service, spec *warrenv1.ServiceSpec) (specs.NodePort, *warrenv1.Service) {
	for _, p := range specs.Publications(spec) {
		if port := specs.NewNodePort(p); p.Ingress && slices.Contains(webPorts, port.Port) {
			return port, &warrenv1.Service{Spec: spec}
		}
	}
	taken := takenPorts(s, changed)
	for _, port := range webPorts {
		for _, h := range taken[port] {
			if h.ingress {
				return h.port, h.service
			}
		}
	}
	return specs.NodePort{}, nil
}

func webPortPublished(port specs.NodePort, by *warrenv1.Service) string {
	name := by.GetSpec().GetName()
	return fmt.Sprintf("service %s publishes port %s on all nodes, so warren-ingress does not receive the web requests: remove the port there with `warrenctl service update %s --publish-rm %s`", name, port, name, unpublished(port, by))
}

// IngressProblem returns why no node receives the web requests of the cluster, with a remedy. It
// returns "" if nodes receive them.
func IngressProblem(s state.Snapshot) string {
	installed := false
	for n := range s.Nodes() {
		installed = installed || netconfig.RunsIngress(n)
	}
	if !installed {
		return "no node receives web requests: install the package warren-ingress on the nodes to which the host names point, with " +
			"`warrenctl machine add --ingress root@NODE`, or from a repository with `apt install warren-ingress`"
	}
	if netconfig.CertificateNode(s) == nil {
		if refused := refusedIngress(s); len(refused) > 0 {
			return fmt.Sprintf("no node answers HTTPS requests: warren-ingress runs only on nodes that may not have the keys of routes: mark one with `warrenctl node update --ingress %s`", refused[0])
		}
		return "all nodes with warren-ingress are down: `warrenctl node ls` shows them"
	}
	if port, by := webPortPublisher(s, nil, nil); by != nil {
		return webPortPublished(port, by)
	}
	return ""
}

// IngressNotice returns what administrators should know about the nodes that receive the private
// keys of routes, or "".
func IngressNotice(s state.Snapshot) string {
	if s.Cluster().GetWebKeys().GetRestricted() {
		if refused := refusedIngress(s); len(refused) > 0 {
			return fmt.Sprintf("warren-ingress also runs on %s, but answers no HTTPS requests there, because the keys of routes are only for marked nodes: run `warrenctl node update --ingress %s`, or remove the package there",
				strings.Join(refused, ", "), strings.Join(refused, " "))
		}
		return ""
	}
	var names []string
	for n := range s.Nodes() {
		if netconfig.RunsIngress(n) { // a node that is down needs the keys when it returns
			names = append(names, n.GetFacts().GetHostname())
		}
	}
	if len(names) == 0 {
		return ""
	}
	slices.Sort(names)
	return fmt.Sprintf("a stolen node can get the private keys of all routes: give them only to the nodes that need them, with `warrenctl node update --ingress %s`", strings.Join(names, " "))
}

// refusedIngress returns the hostnames of the nodes on which warren-ingress runs without the keys.
func refusedIngress(s state.Snapshot) (names []string) {
	for n := range s.Nodes() {
		if netconfig.RunsIngress(n) && !netconfig.ReceivesKeys(s, n) && n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_DOWN {
			names = append(names, n.GetFacts().GetHostname())
		}
	}
	slices.Sort(names)
	return names
}
