package serviceops_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func hostPort(published, target uint32) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		s.Task.HostPorts = append(s.Task.HostPorts, &warrenv1.PortSpec{Published: published, Target: target})
	}
}

func TestServiceWithInvalidNetworksOrPortsRefused(t *testing.T) {
	mode := func(m warrenv1.NetworkMode) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) { s.Task.Network = m }
	}
	host, none := mode(warrenv1.NetworkMode_NETWORK_MODE_HOST), mode(warrenv1.NetworkMode_NETWORK_MODE_NONE)
	dnsrr := func(s *warrenv1.ServiceSpec) {
		if s.Endpoint == nil {
			s.Endpoint = &warrenv1.EndpointSpec{}
		}
		s.Endpoint.Mode = warrenv1.EndpointMode_ENDPOINT_MODE_DNSRR
	}
	aliases := func(names ...string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) { s.Networks[0].Aliases = names }
	}
	named := func(s *warrenv1.ServiceSpec) {
		for _, p := range append(s.GetEndpoint().GetPorts(), s.GetTask().GetHostPorts()...) {
			p.Name = "http"
		}
	}
	lastUDP := func(s *warrenv1.ServiceSpec) {
		s.Endpoint.Ports[len(s.Endpoint.Ports)-1].Protocol = warrenv1.Protocol_PROTOCOL_UDP
	}
	type edits = []func(*warrenv1.ServiceSpec)
	for _, c := range []struct {
		name  string
		edits edits
		want  string // empty for a valid spec
	}{
		{"network twice", edits{OnNetworks("shop", "shop")}, "spec.networks[1].network: the network shop appears twice"},
		{"unknown network", edits{OnNetworks("shop", "nope")}, "spec.networks[1].network: network nope does not exist: create it with `warrenctl network create nope`, or use one of default, shop"},
		{"networks in mode host", edits{host, OnNetworks("shop")}, "spec.networks[0]: a service whose tasks have network mode host cannot use networks"},
		{"networks in mode none", edits{none, OnNetworks("shop")}, "mode none"},
		{"ports in mode host", edits{host, Ingress(80, 80)}, "spec.endpoint.ports[0].published: a task with network mode host already uses the ports of its node"},
		{"ports in mode none", edits{none, hostPort(80, 80)}, "spec.task.host_ports[0].published: a task with network mode none cannot publish ports, because it has no network"},
		{"dnsrr in mode host", edits{host, dnsrr}, "spec.endpoint.mode"},
		{"dnsrr and ingress ports", edits{dnsrr, Ingress(80, 80)}, "spec.endpoint.mode: endpoint mode dnsrr cannot publish ports on every node"},
		{"dnsrr and host ports", edits{dnsrr, hostPort(81, 80)}, ""},
		{"port twice", edits{Ingress(80, 80), Ingress(80, 81)}, "spec.endpoint.ports[1].published: port 80/tcp is published twice"},
		{"port in both ways", edits{Ingress(80, 80), hostPort(80, 80)}, "spec.task.host_ports[0].published: port 80/tcp is published twice"},
		{"two protocols", edits{Ingress(80, 80), Ingress(80, 80), lastUDP}, ""},
		{"two ports with one target", edits{Ingress(80, 80), Ingress(81, 80)}, ""},
		{"automatic port twice", edits{Ingress(0, 80), Ingress(0, 80)}, "80/tcp is published on an automatic port twice"},
		{"automatic port in both ways", edits{Ingress(0, 80), hostPort(0, 80)}, ""},
		{"port name twice", edits{Ingress(80, 80), hostPort(81, 81), named}, "spec.task.host_ports[0].name: two tcp ports have the name http"},
		{"port name with two protocols", edits{Ingress(80, 80), Ingress(80, 80), lastUDP, named}, ""},
		{"port on two addresses", edits{Ingress(80, 80), Ingress(80, 81), Addresses("127.0.0.1", "10.0.0.5")}, ""},
		{"port twice on an address", edits{Ingress(80, 80), Ingress(80, 81), Addresses("10.0.0.5", "10.0.0.5")}, "port 10.0.0.5:80/tcp is published twice"},
		{"port on all addresses and one", edits{Ingress(80, 80), Ingress(80, 81), Addresses("0.0.0.0", "10.0.0.5")}, "port 10.0.0.5:80/tcp is published twice"},
		{"port on an IPv6 address", edits{hostPort(80, 80), Addresses("::1")}, "spec.task.host_ports[0].address: published ports of this cluster work over IPv4 only, so no port can be open on ::1: run `warrenctl cluster update --ipv6-range auto`"},
		{"port on an IPv6 address with a zone", edits{hostPort(80, 80), Addresses("fe80::1%eth0")}, "spec.task.host_ports[0].address"},
		{"port on no address", edits{Ingress(80, 80), Addresses("localhost")}, "spec.endpoint.ports[0].address"},
		{"port of the managers", edits{Ingress(7420, 80)}, "port 7420/tcp is reserved for connections to managers"},
		{"port for packets of clients", edits{Ingress(7423, 80), lastUDP}, "port 7423/udp is reserved for packets of clients between nodes"},
		{"port for images", edits{Ingress(7425, 80)}, "port 7425/tcp is reserved for images between nodes"},
		{"port of the overlay", edits{Ingress(7421, 80), lastUDP}, "port 7421/udp is reserved for the packets of the overlay"},
		{"port of the overlay in TCP", edits{Ingress(7421, 80)}, ""},
		{"own name as alias", edits{OnNetworks("shop"), aliases("web")}, "spec.networks[0].aliases[0]: the service always has its own name"},
		{"alias twice", edits{OnNetworks("shop"), aliases("a", "a")}, "the alias a appears twice"},
		{"name of another service as alias", edits{OnNetworks("shop"), aliases("db")}, "spec.networks[0].aliases[0]: db is the name of a service on network shop"},
		{"name of a service on another network", edits{OnNetworks("default"), aliases("db")}, ""},
		{"alias with dots", edits{OnNetworks("shop"), aliases("auth.example.com", "shop_web")}, ""},
		{"invalid alias", edits{OnNetworks("shop"), aliases("a..b")}, "spec.networks[0].aliases[0]: must be a name in lower case"},
		{"name of another service as alias in a stack", edits{OnNetworks("shop"), aliases("db"), func(s *warrenv1.ServiceSpec) {
			s.Name, s.Labels = "blog_db", map[string]string{specs.StackLabel: "blog"}
		}}, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := Serve(t, Network("shop"))
			s.Created("db", OnNetworks("shop"))
			_, err := s.Create("web", c.edits...)
			if c.want != "" {
				Refused(t, err, connect.CodeInvalidArgument, c.want)
			} else if err != nil {
				t.Error(err)
			}
		})
	}
}

func TestUpdateServiceWhoseAliasBecameNameOfOtherService(t *testing.T) {
	s := Serve(t, Network("shop"))
	web := s.Created("web", OnNetworks("shop"), func(s *warrenv1.ServiceSpec) { s.Networks[0].Aliases = []string{"front"} })
	s.Created("front", OnNetworks("shop"))
	s.Created("db", OnNetworks("shop"))
	update := &warrenv1.UpdateServiceRequest{Ref: "web", Version: web.GetMeta().GetVersion(), Spec: web.GetSpec()}
	update.Spec.Networks[0].Aliases = []string{"front", "db"}
	_, err := s.Services.UpdateService(t.Context(), update)
	Refused(t, err, connect.CodeInvalidArgument, "db is the name of a service")
	update.Spec.Networks[0].Aliases = []string{"front", "www"}
	Must(s, s.Services.UpdateService, update)
}

func TestPortPublishedOnOtherAddressAllowed(t *testing.T) {
	s := Serve(t)
	s.Created("web", Ingress(8080, 80), Addresses("127.0.0.1"))
	s.Created("api", Ingress(8080, 80), Addresses("10.0.0.5"))
	_, err := s.Create("third", hostPort(8080, 80), Addresses("10.0.0.5"))
	Refused(t, err, connect.CodeAlreadyExists, "port 10.0.0.5:8080/tcp is already published by service api", "--publish-rm 10.0.0.5:8080:80`")
	_, err = s.Create("third", Ingress(8080, 80))
	Refused(t, err, connect.CodeAlreadyExists, "is already published by service")
}

func TestCreateServiceWarnsAboutSSHPort(t *testing.T) {
	s := Serve(t)
	res := Must(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("web", Ingress(22, 2222))})
	if len(res.GetWarnings()) != 1 || !strings.Contains(res.GetWarnings()[0], "SSH") {
		t.Errorf("got warnings %q", res.GetWarnings())
	}
}

func TestPortPublishedByOtherServiceRefused(t *testing.T) {
	s := Serve(t)
	web := s.Created("web", Ingress(8080, 80), hostPort(9100, 9100), Ingress(9101, 81))
	for _, edit := range []func(*warrenv1.ServiceSpec){Ingress(8080, 81), hostPort(8080, 81)} {
		_, err := s.Create("api", edit)
		Refused(t, err, connect.CodeAlreadyExists, "port 8080/tcp is already published by service web", "service update web --publish-rm 8080:80`")
	}
	_, err := s.Create("api", Ingress(9100, 80))
	Refused(t, err, connect.CodeAlreadyExists, "port 9100/tcp is already published by service web", "service update web --publish-rm 9100:9100`")
	// Two services may publish port 9100 in mode host, because the scheduler places their tasks on
	// different nodes.
	s.Created("api", hostPort(9100, 80), Ingress(0, 80))

	// A service also cannot publish a port that the addressing loop has assigned to another
	// service.
	transaction := state.New(time.Now())
	state.Update(transaction, s.Store.Snapshot().ServiceByName("api"), func(s *warrenv1.Service) {
		s.Endpoint = &warrenv1.ServiceEndpoint{Ports: []*warrenv1.PublishedPort{
			{Published: 30000, Target: 80}, {Published: 30001, Target: 53, Protocol: warrenv1.Protocol_PROTOCOL_UDP},
		}}
	})
	statetest.Commit(t, s.Proposer.Proposer, transaction)
	_, err = s.Create("third", Ingress(30000, 81))
	Refused(t, err, connect.CodeAlreadyExists, "service update api --publish-rm 80`")
	_, err = s.Create("third", Ingress(30001, 81), func(s *warrenv1.ServiceSpec) { s.Endpoint.Ports[0].Protocol = warrenv1.Protocol_PROTOCOL_UDP })
	Refused(t, err, connect.CodeAlreadyExists, "service update api --publish-rm 53/udp`")

	// If two services already have the same port, both can keep it.
	statetest.Put(t, s.Store, statetest.Replicated("twin", 1, func(s *warrenv1.Service) { s.Spec = Spec("twin", Ingress(8080, 80)) }))
	again := proto.CloneOf(web.GetSpec())
	again.Labels = map[string]string{"a": "b"}
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: again})

	Must(s, s.Services.DeleteService, &warrenv1.DeleteServiceRequest{Ref: "web"})
	_, err = s.Create("fourth", Ingress(9101, 80))
	Refused(t, err, connect.CodeAlreadyExists, "still being removed", "wait")
}

func TestWarrenChoosesFreeHostPort(t *testing.T) {
	s := Serve(t)
	given := func(service *warrenv1.Service) uint32 {
		return service.GetSpec().GetTask().GetHostPorts()[0].GetPublished()
	}
	web := s.Created("web", hostPort(0, 80), Ingress(0, 80))
	port := given(web)
	if port < 30000 || port > 32767 {
		t.Fatalf("given %d", port)
	}
	if got := web.GetSpec().GetEndpoint().GetPorts()[0].GetPublished(); got != 0 {
		t.Errorf("a port of every node must be assigned by the addressing loop, but got %d", got)
	}
	if kept := s.Store.Snapshot().Revision(web.GetMeta().GetId(), 1); !proto.Equal(kept.GetTask(), web.GetSpec().GetTask()) {
		t.Errorf("the revision has the ports %v", kept)
	}
	updated := Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", hostPort(0, 80), Ingress(0, 80))}).GetService()
	if given(updated) != port || updated.GetRevision() != 1 || updated.GetMeta().GetVersion() != web.GetMeta().GetVersion() {
		t.Errorf("an update without changes returned %v", updated)
	}
	updated = Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "web", Spec: Spec("web", hostPort(0, 81))}).GetService()
	if given(updated) == 0 || updated.GetRevision() != 2 {
		t.Errorf("after a change of the target: %v", updated)
	}
}

func TestCreateServiceFailsWithoutFreeHostPort(t *testing.T) {
	s := Serve(t)
	for i := range 11 {
		name := fmt.Sprint("s", i)
		statetest.Put(t, s.Store, statetest.Replicated(name, 1, func(s *warrenv1.Service) {
			s.Spec = Spec(name)
			for p := range uint32(256) {
				if port := 30000 + uint32(i)*256 + p; port != 31234 || i == 10 {
					hostPort(port, 1+p)(s.Spec)
				}
			}
		}))
	}
	web := s.Created("web", hostPort(0, 80))
	if got := web.GetSpec().GetTask().GetHostPorts()[0].GetPublished(); got != 31234 {
		t.Errorf("given %d, which is another's", got)
	}
	_, err := s.Create("late", hostPort(0, 80))
	Refused(t, err, connect.CodeResourceExhausted, "no port from 30000 to 32767 is free", "name a port")
}
