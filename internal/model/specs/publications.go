package specs

import (
	"fmt"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Publication is a port that a service publishes.
type Publication struct {
	*warrenv1.PortSpec
	// Ingress is set if the port is open on every node, and not only on the task's own node.
	Ingress bool
	// Field is the path of the port in the ServiceSpec, such as endpoint.ports[2].
	Field string
}

// Publications returns the published ports of a service. Ports that are open on every node come
// first.
func Publications(spec *warrenv1.ServiceSpec) []Publication {
	var all []Publication
	for i, p := range spec.GetEndpoint().GetPorts() {
		all = append(all, Publication{p, true, fmt.Sprintf("endpoint.ports[%d]", i)})
	}
	for i, p := range spec.GetTask().GetHostPorts() {
		all = append(all, Publication{p, false, fmt.Sprintf("task.host_ports[%d]", i)})
	}
	return all
}

// KeepsClient reports whether tasks see the addresses of clients that connect to a published port of a
// service on another node.
func KeepsClient(service *warrenv1.Service, p *warrenv1.PortSpec) bool {
	if p.GetClientAddress() == warrenv1.ClientAddress_CLIENT_ADDRESS_UNSPECIFIED {
		return service.GetKeepsClients()
	}
	return p.GetClientAddress() == warrenv1.ClientAddress_CLIENT_ADDRESS_REAL
}

// Use returns the port of the nodes that p uses.
func (p Publication) Use() PortUse { return PortUse{NewNodePort(p), p.Ingress} }

// PortUse is a port of the nodes, and whether it is open on every node.
type PortUse struct {
	NodePort
	Ingress bool
}

// TargetPort returns the port in the task to which a published port leads.
func TargetPort(p *warrenv1.PortSpec) Port { return NewPort(p.GetProtocol(), p.GetTarget()) }
