package requests

import (
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ServiceEntry returns a service as lists show it.
func ServiceEntry(j condition.Judge, service *warrenv1.Service, p *warrenv1.ServiceProgress) *warrenv1.ServiceEntry {
	return &warrenv1.ServiceEntry{
		Service: service, Progress: p, Condition: j.OfService(service, p),
		Ipv6Address: netconfig.ServiceIPv6(j.Cluster(), service),
	}
}
