package catalog

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/agent/overlay/names"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func addr(last int) netip.Addr { return netip.AddrFrom4([4]byte{10, 208, 0, byte(last)}) }

func serviceEndpoint(name, vip string, networks ...*warrenv1.NetworkAttachment) *warrenv1.ServiceFront {
	if len(networks) == 0 {
		networks = on("default")
	}
	return &warrenv1.ServiceFront{ServiceId: name, ServiceName: name, Vip: vip, Networks: networks}
}

func on(networks ...string) []*warrenv1.NetworkAttachment {
	var all []*warrenv1.NetworkAttachment
	for _, n := range networks {
		all = append(all, &warrenv1.NetworkAttachment{Network: n})
	}
	return all
}

func taskEndpoint(id, service string, at int, serving bool) *warrenv1.TaskEndpoint {
	return &warrenv1.TaskEndpoint{TaskId: id, ServiceId: service, Slot: 1, NodeId: "n", Address: addr(at).String(), Serving: serving}
}

func ownTask(id, service string) *warrenv1.Task {
	return &warrenv1.Task{Meta: &warrenv1.Meta{Id: id}, ServiceId: service, Slot: 2}
}

func endpointsOf(c *Catalog, service string) []netip.Addr {
	all, _ := c.All()
	for _, s := range all.Services {
		if s.ID == service {
			return s.Endpoints
		}
	}
	return nil
}

func TestLocalTaskServesUntilManagersWithdrawIt(t *testing.T) {
	c := New()
	c.Apply(&warrenv1.Endpoints{Full: true, Version: 1, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1")}})
	c.Attach(ownTask("t", "web"), nil, addr(2))
	if got := endpointsOf(c, "web"); len(got) != 0 {
		t.Errorf("before the task serves: got endpoints %v, want none", got)
	}
	c.Serve("t")
	if got := endpointsOf(c, "web"); !slices.Equal(got, []netip.Addr{addr(2)}) {
		t.Errorf("got endpoints %v", got)
	}
	late := taskEndpoint("t", "web", 2, false)
	c.Apply(&warrenv1.Endpoints{Version: 2, Tasks: []*warrenv1.TaskEndpoint{late}})
	if got := endpointsOf(c, "web"); len(got) != 1 {
		t.Errorf("after a late report that it does not serve: got endpoints %v, want one", got)
	}
	withdrawn := taskEndpoint("t", "web", 2, false)
	withdrawn.Withdrawn = true
	c.Apply(&warrenv1.Endpoints{Version: 3, Tasks: []*warrenv1.TaskEndpoint{withdrawn}})
	if got := endpointsOf(c, "web"); len(got) != 0 {
		t.Errorf("after the managers withdrew it: got endpoints %v, want none", got)
	}
	c.Withdraw("t")
	c.Detach("t")
	if change, _, some := c.Changes(); !some || !slices.Equal(change.RemovedTasks, []netip.Addr{addr(2)}) {
		t.Errorf("after its end: got change %+v, want removed task %v", change, addr(2))
	}
}

func TestReusedAddressBelongsToNewTask(t *testing.T) {
	c := New()
	c.Apply(&warrenv1.Endpoints{Full: true, Version: 1, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", ""), serviceEndpoint("db", "")}, Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("old", "web", 5, true)}})
	c.Apply(&warrenv1.Endpoints{Version: 2, Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("new", "db", 5, true)}})
	if web, db := endpointsOf(c, "web"), endpointsOf(c, "db"); len(web) != 0 || len(db) != 1 {
		t.Errorf("got endpoints %v of web and %v of db, want only one of db", web, db)
	}
	c.Changes()
	c.Apply(&warrenv1.Endpoints{Version: 3, RemovedTasks: []string{"old"}})
	if change, _, _ := c.Changes(); len(change.RemovedTasks) != 0 {
		t.Errorf("got change %+v, want no removed task: its address belongs to the new one", change)
	}
}

func TestEndpointListReceivedInSeveralMessages(t *testing.T) {
	c := New()
	c.Apply(&warrenv1.Endpoints{Full: true, Version: 7, Services: []*warrenv1.ServiceFront{serviceEndpoint("old", "10.224.0.1")}, Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("o", "old", 3, true)}})
	c.Apply(&warrenv1.Endpoints{Full: true, More: true, Version: 8, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.2")}})
	if c.Version() != 7 || endpointsOf(c, "old") == nil {
		t.Errorf("half a set was applied: got version %d, want 7", c.Version())
	}
	c.Apply(&warrenv1.Endpoints{Version: 8, Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("w", "web", 4, true)}})
	if c.Version() != 8 || endpointsOf(c, "old") != nil || len(endpointsOf(c, "web")) != 1 {
		t.Errorf("got version %d, old %v, web %v, want 8, none, one endpoint", c.Version(), endpointsOf(c, "old"), endpointsOf(c, "web"))
	}
}

func TestServiceNameVisibleOnlyInSharedNetwork(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.209.0.0/24"))
	db := serviceEndpoint("db", "10.224.0.2", &warrenv1.NetworkAttachment{Network: "back", Aliases: []string{"postgres"}})
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{
		serviceEndpoint("web", "10.224.0.1", on("default", "back")...), serviceEndpoint("other", "10.224.0.3"), db,
	}, Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("w", "web", 2, true), taskEndpoint("o", "other", 3, true), taskEndpoint("d", "db", 4, true)}})
	for _, q := range []struct {
		name  string
		asker int
		found bool
	}{
		{"db", 2, true}, {"postgres", 2, true}, {"db", 3, false}, {"postgres", 3, false}, {"other", 4, false}, {"web", 4, true}, {"web", 3, true},
		{"web", 99, false}, // unknown asker
		{"none", 2, false},
	} {
		all := c.Services(q.name, addr(q.asker))
		if (len(all) == 1) != q.found {
			t.Errorf("%s asked by %v: got %v, want found %v", q.name, addr(q.asker), all, q.found)
			continue
		}
		if !q.found {
			continue
		}
		if s := all[0]; q.name == "postgres" && (s.Name != "db" || s.VIP != netip.MustParseAddr("10.224.0.2") || !slices.Equal(s.Tasks, []names.Task{{Slot: 1, Name: "db.1", Addr: addr(4)}})) {
			t.Errorf("postgres: got %+v, want the service db", s)
		}
	}
	if len(c.Services("db", netip.MustParseAddr("10.209.0.1"))) != 1 {
		t.Error("db asked by the node itself: not found")
	}
	if name, ok := c.Name(netip.MustParseAddr("10.224.0.2"), addr(2)); !ok || name != "db" {
		t.Errorf("name of the address of db: got %q, want db", name)
	}
	if name, ok := c.Name(addr(4), addr(2)); !ok || name != "db.1" {
		t.Errorf("name of its task's address: got %q, want db.1", name)
	}
	if name, ok := c.Name(addr(4), addr(3)); ok {
		t.Errorf("asked from another network: got %q, want no name", name)
	}
}

// The stacks "shop" and "blog" are both on the network "proxy". Each stack has a service "web" and
// a service "db", and these names are also the aliases of the services. The network "proxy" also
// contains a service whose own name, not alias, is "db".
func TestServiceAliasOnSeveralNetworks(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.209.0.0/24"))
	alias := func(network string, aliases ...string) *warrenv1.NetworkAttachment {
		return &warrenv1.NetworkAttachment{Network: network, Aliases: aliases}
	}
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{
		serviceEndpoint("shop_web", "10.224.0.1", alias("shop_default", "web"), alias("proxy", "web", "shop.example.com")),
		serviceEndpoint("shop_db", "10.224.0.2", alias("shop_default", "db")),
		serviceEndpoint("blog_web", "10.224.0.3", alias("blog_default", "web"), alias("proxy", "web")),
		serviceEndpoint("blog_db", "10.224.0.4", alias("blog_default", "db"), alias("proxy", "db")),
		serviceEndpoint("db", "10.224.0.5", alias("proxy")),
		serviceEndpoint("traefik", "10.224.0.6", alias("proxy")),
	}, Tasks: []*warrenv1.TaskEndpoint{
		taskEndpoint("sw", "shop_web", 1, true), taskEndpoint("sd", "shop_db", 2, true), taskEndpoint("bd", "blog_db", 4, true),
		taskEndpoint("tr", "traefik", 6, true),
	}})
	for _, q := range []struct {
		asker int
		name  string
		want  string
	}{
		{6, "web", "blog_web shop_web"},
		{6, "shop_web", "shop_web"},
		{6, "shop.example.com", "shop_web"},
		{6, "db", "db"},
		{1, "web", "shop_web"},
		{1, "db", "shop_db"},
		{1, "blog_db", "blog_db"},
		{2, "web", "shop_web"},
		{2, "shop.example.com", ""},
		{2, "blog_web", ""},
		{4, "db", "blog_db"},
	} {
		var got []string
		for _, s := range c.Services(q.name, addr(q.asker)) {
			got = append(got, s.Name)
		}
		if got := strings.Join(got, " "); got != q.want {
			t.Errorf("%s asked by %v: got %q, want %q", q.name, addr(q.asker), got, q.want)
		}
	}
	if all := c.Services("web", netip.MustParseAddr("10.209.0.1")); len(all) != 1 || all[0].Name != "blog_web" {
		t.Errorf("web asked by the node: got %v, want the service with the lowest id", all)
	}
}

// Two stacks and a service without a stack are only on the network "shared", and all of them have a
// service with the name "db" or the alias "db".
func TestServiceOfOwnStackComesFirstOnSharedNetwork(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.209.0.0/24"))
	in := func(stack, name, vip string, aliases ...string) *warrenv1.ServiceFront {
		f := serviceEndpoint(name, vip, &warrenv1.NetworkAttachment{Network: "shared", Aliases: aliases})
		f.Stack = stack
		return f
	}
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{
		in("shop", "shop_web", "10.224.0.1", "web"), in("shop", "shop_db", "10.224.0.2", "db"), in("shop", "shop_replica", "10.224.0.8", "db"),
		in("blog", "blog_web", "10.224.0.3", "web"), in("blog", "blog_db", "10.224.0.4", "db"),
		in("", "db", "10.224.0.5"), in("", "tool", "10.224.0.6"), in("mail", "mail_web", "10.224.0.7", "web"),
	}, Tasks: []*warrenv1.TaskEndpoint{
		taskEndpoint("sw", "shop_web", 1, true), taskEndpoint("bw", "blog_web", 3, true), taskEndpoint("to", "tool", 6, true), taskEndpoint("mw", "mail_web", 7, true),
	}})
	for _, q := range []struct {
		asker int
		name  string
		want  string
	}{
		{1, "db", "shop_db shop_replica"},
		{1, "web", "shop_web"},
		{1, "blog_db", "blog_db"},
		{3, "db", "blog_db"},
		{6, "db", "db"},
		{6, "web", "blog_web mail_web shop_web"},
		{7, "db", "db"},
	} {
		var got []string
		for _, s := range c.Services(q.name, addr(q.asker)) {
			got = append(got, s.Name)
		}
		if got := strings.Join(got, " "); got != q.want {
			t.Errorf("%s asked by %v: got %q, want %q", q.name, addr(q.asker), got, q.want)
		}
	}
}

func TestDNSNameOfGlobalTask(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.209.0.0/24"))
	e := taskEndpoint("t", "log", 7, true)
	e.Slot, e.NodeId = 0, "id"
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{serviceEndpoint("log", "10.224.0.1")}, Tasks: []*warrenv1.TaskEndpoint{e}})
	for want, hostnames := range map[string]map[string]string{"log.id": {}, "log.node-7": {"id": "node-7"}} {
		c.SetHostnames(hostnames)
		if name, _ := c.Name(addr(7), netip.MustParseAddr("10.209.0.1")); name != want {
			t.Errorf("got %q, want %q", name, want)
		}
	}
}

func TestServicePortsIncludeHostPorts(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.209.0.0/24"))
	web := serviceEndpoint("web", "")
	web.Ports = []*warrenv1.PublishedPort{{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Published: 80, Target: 8080, Name: "http"}}
	web.HostPorts = []*warrenv1.PortSpec{
		{Published: 90, Target: 8080, Name: "http"}, {Published: 90, Target: 53, Protocol: warrenv1.Protocol_PROTOCOL_UDP}, {Target: 9100, Name: "metrics"},
	}
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{web}})
	s := c.Services("web", netip.MustParseAddr("10.209.0.1"))[0]
	want := []names.Port{{Name: "http", Protocol: "tcp", Target: 8080}, {Protocol: "udp", Target: 53}, {Name: "metrics", Protocol: "tcp", Target: 9100}}
	if !slices.Equal(s.Ports, want) {
		t.Errorf("got %v, want %v", s.Ports, want)
	}
	if ports, _ := c.PublishedPorts(); fmt.Sprint(ports) != "[80/tcp]" {
		t.Errorf("published without a task here: got %v, want 80/tcp", ports)
	}
}

func TestPortsPublishedOnOneAddress(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.209.0.0/24"))
	web := serviceEndpoint("web", "10.224.0.1")
	web.Ports = []*warrenv1.PublishedPort{{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Published: 80, Target: 80}}
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{web}})
	c.Attach(ownTask("t", "web"), []*warrenv1.PortSpec{{Target: 9, Published: 99, Address: "10.0.0.5"}}, addr(2))
	c.Serve("t")
	_, changed := c.DeclaredPorts("t")
	c.PublishedPorts()

	web = serviceEndpoint("web", "10.224.0.1")
	web.AddressPorts = []*warrenv1.PublishedPort{{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Published: 80, Target: 8080, Name: "http", Address: "127.0.0.1"}}
	c.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{web}})
	select {
	case <-changed:
	default:
		t.Error("the change of the declared ports was not reported")
	}
	if got, _ := c.DeclaredPorts("t"); !slices.Equal(got, []Port{{1, 9}, {1, 8080}}) {
		t.Errorf("got declared ports %v, want 9/tcp, 8080/tcp", got)
	}
	if s := c.Services("web", netip.MustParseAddr("10.209.0.1")); len(s) != 1 || !slices.Equal(s[0].Ports, []names.Port{{Name: "http", Protocol: "tcp", Target: 8080}}) {
		t.Errorf("got services %v, want one with the port http for SRV records", s)
	}
	published, changedPorts := c.PublishedPorts()
	if fmt.Sprint(published) != "[127.0.0.1:80/tcp 10.0.0.5:99/tcp]" || !changedPorts {
		t.Errorf("got published ports %v, changed %t", published, changedPorts)
	}
	all, _ := c.All()
	if got, want := all.Services[0].Published, []traffic.Published{{Addr: netip.MustParseAddr("127.0.0.1"), Port: 80, Target: 8080, Protocol: traffic.TCP}}; !slices.Equal(got, want) {
		t.Errorf("got published ports %v in the rules, want %v", got, want)
	}
	if got, want := all.Tasks[0].HostPorts, []traffic.Published{{Addr: netip.MustParseAddr("10.0.0.5"), Port: 99, Target: 9, Protocol: traffic.TCP}}; !slices.Equal(got, want) {
		t.Errorf("got host ports %v in the rules, want %v", got, want)
	}
	// If another program uses the port on another address, the service can still use the port on
	// this address.
	c.SetTakenPorts([]specs.NodePort{{Port: published[0].Port, Address: addr(9)}, published[1]})
	if all, _ = c.All(); len(all.Services[0].Published) != 1 || len(all.Tasks[0].HostPorts) != 0 {
		t.Errorf("got %v and %v in the rules, want only the port of the service", all.Services[0].Published, all.Tasks[0].HostPorts)
	}
}

func TestPacketRulesOmitPortsUsedByOtherPrograms(t *testing.T) {
	c := New()
	web := serviceEndpoint("web", "10.224.0.1")
	web.Ports = []*warrenv1.PublishedPort{{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Published: 80, Target: 8080}, {Protocol: warrenv1.Protocol_PROTOCOL_UDP, Published: 53, Target: 53}}
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{web}})
	c.Attach(ownTask("t", "web"), []*warrenv1.PortSpec{{Target: 9, Published: 99}}, addr(2))
	c.Serve("t")
	if got, _ := c.DeclaredPorts("t"); !slices.Equal(got, []Port{{1, 9}, {1, 8080}, {2, 53}}) {
		t.Errorf("declared ports: got %v, want 9/tcp, 8080/tcp, 53/udp", got)
	}
	if got, changed := c.PublishedPorts(); !changed || fmt.Sprint(got) != "[80/tcp 99/tcp 53/udp]" {
		t.Errorf("published ports: got %v, want 80/tcp, 99/tcp, 53/udp", got)
	}
	if _, changed := c.PublishedPorts(); changed {
		t.Error("second call: got changed ports, want no change")
	}
	c.SetTakenPorts([]specs.NodePort{{Port: specs.NewPort(1, 80)}, {Port: specs.NewPort(1, 99)}})
	all, _ := c.All()
	if got := all.Services[0].Published; !slices.Equal(got, []traffic.Published{{Port: 53, Target: 53, Protocol: traffic.UDP}}) {
		t.Errorf("got published ports %v in the rules, want only 53/udp", got)
	}
	if got := all.Tasks[0].HostPorts; len(got) != 0 {
		t.Errorf("got host ports %v in the rules, want none", got)
	}
}

func closed(ports ...uint32) []*warrenv1.TaskPort {
	var all []*warrenv1.TaskPort
	for _, p := range ports {
		all = append(all, &warrenv1.TaskPort{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Port: p})
	}
	return all
}

func TestPacketRulesContainClosedPortsOfTasks(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.208.0.0/29"))
	there := taskEndpoint("far", "web", 9, true)
	there.ClosedPorts = closed(443)
	c.Apply(&warrenv1.Endpoints{Full: true, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1")}, Tasks: []*warrenv1.TaskEndpoint{there}})
	c.Attach(ownTask("near", "web"), nil, addr(2))
	c.Serve("near")
	expect := func(port uint16, want ...netip.Addr) {
		t.Helper()
		all, _ := c.All()
		if got := all.Services[0].Closed[traffic.Port{Protocol: traffic.TCP, Number: port}]; !slices.Equal(got, want) {
			t.Errorf("%d: got closed on %v, want %v", port, got, want)
		}
	}
	expect(443, addr(9))
	if !c.SetOpenPorts("near", []Port{{1, 80}}, false) || c.SetOpenPorts("near", []Port{{1, 80}}, false) {
		t.Error("got a wrong result about a change of the closed ports")
	}
	if change, _, _ := c.Changes(); len(change.Services) != 1 {
		t.Errorf("got change %+v, want the service", change)
	}
	expect(80, addr(2))
	c.Withdraw("near")
	expect(80)
}

func TestCatalogReportsChangeOfDeclaredPorts(t *testing.T) {
	c := New()
	web := func(targets ...uint32) *warrenv1.Endpoints {
		s := serviceEndpoint("web", "10.224.0.1")
		for _, target := range targets {
			s.Ports = append(s.Ports, &warrenv1.PublishedPort{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Published: target, Target: target})
		}
		return &warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{s}}
	}
	c.Apply(web(80))
	c.Attach(ownTask("t", "web"), nil, addr(2))
	_, changed := c.DeclaredPorts("t")
	c.Apply(web(80))
	select {
	case <-changed:
		t.Error("the same ports count as a change")
	default:
	}
	c.Apply(web(80, 443))
	select {
	case <-changed:
	default:
		t.Error("a new port was not reported")
	}
	if got, _ := c.DeclaredPorts("t"); !slices.Equal(got, []Port{{1, 80}, {1, 443}}) {
		t.Errorf("got ports %v, want 80 and 443", got)
	}
}

func TestNewTaskMustOpenPortsOfReplacedTask(t *testing.T) {
	c := New()
	web := serviceEndpoint("web", "10.224.0.1")
	for _, port := range []uint32{80, 443} {
		web.Ports = append(web.Ports, &warrenv1.PublishedPort{Protocol: warrenv1.Protocol_PROTOCOL_TCP, Published: port, Target: port})
	}
	old, neighbour := taskEndpoint("old", "web", 9, true), taskEndpoint("neighbour", "web", 10, true)
	old.Slot, neighbour.Slot = 2, 3
	expect := func(what string, all bool, want ...Port) {
		t.Helper()
		c.Apply(&warrenv1.Endpoints{Services: []*warrenv1.ServiceFront{web}, Tasks: []*warrenv1.TaskEndpoint{proto.CloneOf(old), neighbour}})
		if got, gotAll := c.ReplacedPorts("new"); !slices.Equal(got, want) || gotAll != all {
			t.Errorf("%s: got %v, all %v, want %v, %v", what, got, gotAll, want, all)
		}
	}
	c.Attach(ownTask("new", "web"), nil, addr(2))
	expect("the old task listens on both", true, Port{1, 80}, Port{1, 443})
	old.ClosedPorts = closed(443)
	expect("it listens on one", false, Port{1, 80})
	old.Serving = false
	expect("it does not serve", false)
}

// The results of Changes, applied one after the other, must lead to the set that All returns.
func TestCatalogChangesMatchCompleteList(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		c := New()
		services, tasks := map[string]traffic.Service{}, map[netip.Addr]traffic.Task{}
		ids := rapid.SampledFrom([]string{"a", "b", "c"})
		taskIDs := rapid.SampledFrom([]string{"t1", "t2", "t3", "t4"})
		at := rapid.IntRange(2, 6)
		for step := range rapid.IntRange(1, 40).Draw(rt, "steps") {
			switch rapid.IntRange(0, 7).Draw(rt, "what") {
			case 0, 1:
				e := &warrenv1.Endpoints{Version: uint64(step), Full: rapid.IntRange(0, 5).Draw(rt, "full") == 0}
				for range rapid.IntRange(0, 2).Draw(rt, "fronts") {
					f := serviceEndpoint(ids.Draw(rt, "service"), fmt.Sprintf("10.224.0.%d", rapid.IntRange(1, 3).Draw(rt, "vip")), on(rapid.SampledFrom([]string{"x", "y"}).Draw(rt, "network"))...)
					for _, revision := range rapid.SampledFrom([][]uint64{nil, {1}, {1, 2}}).Draw(rt, "shares") {
						f.Shares = append(f.Shares, &warrenv1.RevisionShare{Revision: revision, Percent: 50})
					}
					e.Services = append(e.Services, f)
				}
				for range rapid.IntRange(0, 3).Draw(rt, "endpoints") {
					id := taskIDs.Draw(rt, "task")
					told := taskEndpoint(id, "a", at.Draw(rt, "addr"), rapid.Bool().Draw(rt, "serving"))
					told.Starting = rapid.Bool().Draw(rt, "starting")
					told.Revision = rapid.Uint64Range(1, 3).Draw(rt, "revision")
					told.ClosedPorts = closed(rapid.SampledFrom([][]uint32{nil, {80}, {80, 443}}).Draw(rt, "closed")...)
					e.Tasks = append(e.Tasks, told)
				}
				c.Apply(e)
			case 2:
				c.Apply(&warrenv1.Endpoints{Version: uint64(step), RemovedServices: []string{ids.Draw(rt, "gone")}, RemovedTasks: []string{taskIDs.Draw(rt, "gone task")}})
			case 3:
				c.Attach(ownTask(taskIDs.Draw(rt, "mine"), "a"), nil, addr(at.Draw(rt, "place")))
			case 4:
				c.Serve(taskIDs.Draw(rt, "serve"))
				c.SetOpenPorts(taskIDs.Draw(rt, "closes"), rapid.SampledFrom([][]Port{nil, {{1, 80}}}).Draw(rt, "ports"), rapid.Bool().Draw(rt, "ipv6"))
			case 5:
				c.Withdraw(taskIDs.Draw(rt, "withdraw"))
			case 6:
				c.Detach(taskIDs.Draw(rt, "release"))
			case 7:
				change, _, _ := c.Changes()
				applyChange(services, tasks, change)
			}
		}
		change, _, _ := c.Changes()
		applyChange(services, tasks, change)
		all, _ := c.All()
		wantServices, wantTasks := map[string]traffic.Service{}, map[netip.Addr]traffic.Task{}
		applyChange(wantServices, wantTasks, traffic.Change{Services: all.Services, Tasks: all.Tasks})
		compare := []cmp.Option{cmp.Comparer(func(a, b netip.Addr) bool { return a == b }), cmpopts.EquateEmpty()}
		if diff := cmp.Diff(wantServices, services, compare...); diff != "" {
			rt.Fatalf("services (-all +changes):\n%s", diff)
		}
		if diff := cmp.Diff(wantTasks, tasks, compare...); diff != "" {
			rt.Fatalf("tasks (-all +changes):\n%s", diff)
		}
		for a := range tasks {
			if id := c.byAddr[a]; c.tasks[id] == nil {
				rt.Fatalf("address %s belongs to no task", a)
			}
		}
	})
}

func applyChange(services map[string]traffic.Service, tasks map[netip.Addr]traffic.Task, change traffic.Change) {
	for _, id := range change.RemovedServices {
		delete(services, id)
	}
	for _, s := range change.Services {
		services[s.ID] = s
	}
	for _, a := range change.RemovedTasks {
		delete(tasks, a)
	}
	for _, t := range change.Tasks {
		tasks[t.Addr] = t
	}
}

func TestOutdatedTaskAddressesInOwnSubnetIgnored(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.208.0.0/24"))
	c.Apply(&warrenv1.Endpoints{
		Full: true, Version: 1, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1")},
		Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("gone", "web", 2, true), taskEndpoint("stays", "web", 3, true)},
	})
	if all, _ := c.All(); len(all.Tasks) != 0 || len(endpointsOf(c, "web")) != 0 {
		t.Errorf("got rules for tasks that are not on this node: %+v", all)
	}
	if told, _ := c.Unrecorded(); len(told.GetTasks()) != 2 {
		t.Errorf("got unrecorded tasks %v, want both that managers have sent", told.GetTasks())
	}

	// Information about the old task does not affect the new task with the same address.
	c.Attach(ownTask("new", "web"), nil, addr(2))
	c.Serve("new")
	c.Apply(&warrenv1.Endpoints{Version: 2, Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("gone", "web", 2, true)}})
	if got := endpointsOf(c, "web"); !slices.Equal(got, []netip.Addr{addr(2)}) {
		t.Errorf("got endpoints %v", got)
	}

	// After the node has received another subnet, addresses of the old subnet belong to other
	// nodes.
	c.SetSubnet(netip.MustParsePrefix("10.208.7.0/24"))
	if got := endpointsOf(c, "web"); !slices.Equal(got, []netip.Addr{addr(2), addr(3)}) {
		t.Errorf("got endpoints %v", got)
	}
}

// existing returns a task of the service web that an earlier agent process has started, as input
// for Adopt. The task with the id "unreported" is different: the managers have sent no endpoint for
// this task, and it publishes a host port.
func existing(id string, at netip.Addr, serving bool) ExistingTask {
	e := ExistingTask{Task: ownTask(id, "web"), Addr: at, Serving: serving}
	if id == "unreported" {
		e.HostPorts = []*warrenv1.PortSpec{{Target: 9, Published: 99}}
	}
	return e
}

func TestCatalogReturnsUnsavedEndpointChanges(t *testing.T) {
	c := New()
	full := func() *warrenv1.Endpoints {
		return &warrenv1.Endpoints{
			Full: true, Version: 1, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1"), serviceEndpoint("db", "10.224.0.2")},
			Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("a", "web", 2, true), taskEndpoint("b", "db", 3, true)},
		}
	}
	c.Apply(full())
	if news, some := c.Unrecorded(); !some || news.GetVersion() != 1 || len(news.GetServices()) != 2 || len(news.GetTasks()) != 2 {
		t.Errorf("first set: got %v, %v, want all of it", news, some)
	}
	c.Apply(full())
	if news, some := c.Unrecorded(); some {
		t.Errorf("same set again: got %v, want no change", news)
	}
	changed := taskEndpoint("a", "web", 2, false)
	c.Apply(&warrenv1.Endpoints{Version: 2, Tasks: []*warrenv1.TaskEndpoint{changed}, RemovedServices: []string{"db"}, RemovedTasks: []string{"b"}})
	want := &warrenv1.Endpoints{Version: 2, Tasks: []*warrenv1.TaskEndpoint{changed}, RemovedServices: []string{"db"}, RemovedTasks: []string{"b"}}
	news, _ := c.Unrecorded()
	if !proto.Equal(news, want) {
		t.Errorf("change: got %v, want %v", news, want)
	}
	c.RecordFailed(news)
	if again, _ := c.Unrecorded(); !proto.Equal(again, want) {
		t.Errorf("after recording failed: got %v, want %v", again, want)
	}
}

func TestExistingTasksServeAfterAgentRestart(t *testing.T) {
	c := New()
	c.SetSubnet(netip.MustParsePrefix("10.208.0.0/24"))
	c.Apply(&warrenv1.Endpoints{
		Full: true, Version: 1, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1")},
		Tasks: []*warrenv1.TaskEndpoint{
			taskEndpoint("serves", "web", 2, true), taskEndpoint("starts", "web", 3, false),
			taskEndpoint("moved", "web", 4, true), taskEndpoint("died", "web", 5, true),
		},
	})
	c.Withdraw("died")
	c.Withdraw("died unreported")
	c.Adopt(
		existing("serves", addr(2), false), existing("starts", addr(3), false), existing("moved", addr(9), true), existing("died", addr(5), true),
		existing("died unreported", addr(7), true), existing("unreported", addr(6), true), existing("elsewhere", netip.MustParseAddr("10.208.9.2"), true),
	)
	if got := endpointsOf(c, "web"); !slices.Equal(got, []netip.Addr{addr(2), addr(6), addr(9)}) {
		t.Errorf("got endpoints %v", got)
	}
	all, _ := c.All()
	want := []traffic.Task{
		{Addr: addr(2), Local: true, Networks: []string{"default"}}, {Addr: addr(3), Local: true, Networks: []string{"default"}},
		{Addr: addr(6), Local: true, Networks: []string{"default"}, HostPorts: []traffic.Published{{Port: 99, Target: 9, Protocol: traffic.TCP}}},
		{Addr: addr(9), Local: true, Networks: []string{"default"}},
	}
	if diff := cmp.Diff(want, all.Tasks, cmpopts.EquateComparable(netip.Addr{}), cmpopts.SortSlices(func(a, b traffic.Task) bool { return a.Addr.Less(b.Addr) })); diff != "" {
		t.Errorf("tasks (-want +got):\n%s", diff)
	}

	// Later reports of the supervisor replace the information that Adopt has stored.
	c.Attach(ownTask("serves", "web"), nil, addr(2))
	if got := endpointsOf(c, "web"); len(got) != 3 {
		t.Errorf("after a task was attached again: got endpoints %v, want three", got)
	}
	for _, id := range []string{"serves", "moved", "unreported"} {
		c.Withdraw(id)
	}
	c.Detach("starts")
	if got := endpointsOf(c, "web"); len(got) != 0 {
		t.Errorf("got endpoints %v", got)
	}
}

// While a node has no connection to a manager, it does not know that the managers have replaced one
// of its tasks. After the node has reconnected, the replaced task must not receive new connections.
func TestReplacedTaskGetsNoNewConnectionsAfterNodeReconnects(t *testing.T) {
	lost := &warrenv1.TaskEndpoint{TaskId: "t", ServiceId: "web", Slot: 2, NodeId: "n", Address: addr(2).String(), Withdrawn: true}
	unknown := &warrenv1.TaskEndpoint{TaskId: "t", ServiceId: "web", Slot: 2, NodeId: "n", Withdrawn: true}
	for name, back := range map[string]struct {
		reported bool // the managers have sent the task before
		news     []*warrenv1.TaskEndpoint
	}{
		"withdrawn":                 {true, []*warrenv1.TaskEndpoint{lost}},
		"never reported as serving": {false, []*warrenv1.TaskEndpoint{lost}},
		"address never reported":    {false, []*warrenv1.TaskEndpoint{unknown}},
		"removed":                   {true, nil},
		"replaced on this node":     {true, []*warrenv1.TaskEndpoint{lost, taskEndpoint("r", "web", 9, true)}},
	} {
		t.Run(name, func(t *testing.T) {
			c := New()
			c.SetSubnet(netip.MustParsePrefix("10.208.0.0/29"))
			all := &warrenv1.Endpoints{Full: true, Version: 1, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1")}}
			if back.reported {
				all.Tasks = append(all.Tasks, taskEndpoint("t", "web", 2, true))
			}
			c.Apply(all)
			c.Attach(ownTask("t", "web"), nil, addr(2))
			c.Serve("t")
			if got := endpointsOf(c, "web"); !slices.Equal(got, []netip.Addr{addr(2)}) {
				t.Fatalf("while disconnected: got endpoints %v, want %v", got, addr(2))
			}
			c.Apply(&warrenv1.Endpoints{Full: true, Version: 9, Services: all.Services, Tasks: back.news})
			for _, got := range endpointsOf(c, "web") {
				if got == addr(2) {
					t.Error("after reconnecting: the replaced task still receives connections")
				}
			}
			c.Serve("t") // a successful probe does not make the task serve again
			if got := endpointsOf(c, "web"); slices.Contains(got, addr(2)) {
				t.Errorf("got endpoints %v", got)
			}
		})
	}
}

func TestTaskUnknownToManagersKeepsServing(t *testing.T) {
	c := New()
	all := &warrenv1.Endpoints{Full: true, Version: 1, Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1")}}
	c.Apply(all)
	c.Attach(ownTask("t", "web"), nil, addr(2))
	c.Serve("t")
	c.Apply(&warrenv1.Endpoints{Full: true, Version: 2, Services: all.Services})
	if got := endpointsOf(c, "web"); !slices.Equal(got, []netip.Addr{addr(2)}) {
		t.Errorf("got endpoints %v", got)
	}
}
