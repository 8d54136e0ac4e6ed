package routeops_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// routed gives a service a route for each address, such as shop.test/v1.
func routed(addresses ...string) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		s.Routes = nil
		for _, address := range addresses {
			host, path, found := strings.Cut(address, "/")
			r := &warrenv1.Route{Host: host}
			if found {
				r.Path = "/" + path
			}
			s.Routes = append(s.Routes, r)
		}
	}
}

func ingressNode(id, hostname string, number int) *warrenv1.Node {
	n := NodeWithSubnet(id, hostname, number)
	n.Facts.IngressVersion = "1"
	return n
}

func createSpec(s *Server, spec *warrenv1.ServiceSpec) (*warrenv1.CreateServiceResponse, error) {
	return Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: spec})
}

func TestRouteOfAnotherServiceRefused(t *testing.T) {
	s := Serve(t, ingressNode(FirstNode, "n1", 1))
	s.Created("shop", routed("shop.test", "api.test/v1"))
	s.Created("docs", routed("shop.test/docs", "api.test"))
	_, err := createSpec(s, Spec("other", routed("new.test", "api.test/v1/")))
	Refused(t, err, connect.CodeAlreadyExists, "api.test/v1", "service shop", "create this service without the route", "`warrenctl route move api.test/v1 other`")
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "docs", Spec: Spec("docs", routed("shop.test"))})
	Refused(t, err, connect.CodeAlreadyExists, "run `warrenctl route move shop.test docs`")
	_, err = createSpec(s, Spec("other", routed("A.test")))
	Refused(t, err, connect.CodeInvalidArgument, "spec.routes[0].host", "write \"a.test\"")
}

func TestTwoServicesCannotAddSameRouteAtSameTime(t *testing.T) {
	s := Serve(t, ingressNode(FirstNode, "n1", 1))
	s.Proposer.Before = func() { s.Created("shop", routed("shop.test")) }
	_, err := createSpec(s, Spec("blog", routed("shop.test")))
	Refused(t, err, connect.CodeAlreadyExists, "shop.test already go to service shop")
}

func TestRoutesAndPublishedWebPortsExcludeEachOther(t *testing.T) {
	s := Serve(t, ingressNode(FirstNode, "n1", 1))
	_, err := createSpec(s, Spec("proxy", Publishing(443)))
	Refused(t, err, connect.CodeFailedPrecondition, "port 443/tcp belongs to warren-ingress", "node n1", "--route shop.example.com=80")
	s.Created("web", Publishing(8080))

	s = Serve(t)
	s.Created("proxy", Publishing(80))
	res, err := createSpec(s, Spec("early", routed("early.test")))
	if err != nil || len(res.GetWarnings()) != 1 || !strings.Contains(res.GetWarnings()[0], "apt install warren-ingress") {
		t.Errorf("without warren-ingress: %v, %v", res, err)
	}
	statetest.Put(t, s.Store, ingressNode(FirstNode, "n1", 1))
	_, err = createSpec(s, Spec("shop", routed("shop.test")))
	Refused(t, err, connect.CodeFailedPrecondition, "service proxy publishes port 80/tcp", "--publish-rm 80:80")
}

func TestSecretOfRouteCannotBeDeleted(t *testing.T) {
	s := ServeSecrets(t, ingressNode(FirstNode, "n1", 1))
	with := func(secret string) *warrenv1.ServiceSpec {
		return Spec("shop", routed("shop.test"), func(s *warrenv1.ServiceSpec) { s.Routes[0].AuthSecret = secret })
	}
	_, err := createSpec(s, with("users"))
	Refused(t, err, connect.CodeInvalidArgument, "routes[0].auth_secret", "secret users does not exist", "warrenctl secret create users")
	s.CreatedSecret(ASecret, "users", validUsers)
	if _, err := createSpec(s, with("users")); err != nil {
		t.Fatal(err)
	}
	entry := Must(s, s.Secrets.GetSecret, &warrenv1.GetSecretRequest{Name: "users"}).GetEntry()
	listed := Must(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{}).GetSecrets()
	if !slices.Equal(entry.GetServices(), []string{"shop"}) || listed[0].GetServiceCount() != 1 {
		t.Errorf("got %v and %v", entry, listed)
	}
	_, err = Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Name: "users"})
	Refused(t, err, connect.CodeFailedPrecondition, "routes of shop need it", "--route-rm")
}

const validUsers = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n"

// Otherwise the nodes refuse all requests for the route.
func TestUsersWithoutHashRefused(t *testing.T) {
	s := ServeSecrets(t, ingressNode(FirstNode, "n1", 1))
	asking := func(name, secret string, users ...string) *warrenv1.ServiceSpec {
		return Spec(name, routed(name+".test"), func(s *warrenv1.ServiceSpec) { s.Routes[0].AuthSecret, s.Routes[0].AuthUsers = secret, users })
	}
	s.CreatedSecret(ASecret, "plain", "# staff\nann:geheim\n")
	s.CreatedSecret(ASecret, "users", validUsers)
	_, err := createSpec(s, asking("shop", "plain"))
	Refused(t, err, connect.CodeInvalidArgument, "spec.routes[0].auth_secret", "secret plain", "line 2", "htpasswd -nB")
	_, err = createSpec(s, asking("shop", "", "ann:$apr1$cut"))
	Refused(t, err, connect.CodeInvalidArgument, "spec.routes[0].auth_users[0]", "ann", "htpasswd -nB")
	service := s.Created("shop", routed("shop.test"))
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "shop", Version: service.GetMeta().GetVersion(), Spec: asking("shop", "plain")})
	Refused(t, err, connect.CodeInvalidArgument, "secret plain")
	if _, err := createSpec(s, asking("blog", "users")); err != nil {
		t.Fatal(err)
	}
	_, err = Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "users", Value: []byte("ann:geheim")})
	Refused(t, err, connect.CodeInvalidArgument, "value", "route blog.test", "line 1")

	stack := func(users string) *warrenv1.DeployStackRequest { return StackOf(users, asking("shop_web", "shop_key")) }
	_, err = s.Deploy(stack("ann:geheim"))
	Refused(t, err, connect.CodeInvalidArgument, "spec.services[0].routes[0].auth_secret", "secret shop_key")
	if _, err := s.Deploy(stack(validUsers)); err != nil {
		t.Fatal(err)
	}
	_, err = s.Deploy(stack("ann:geheim"))
	Refused(t, err, connect.CodeInvalidArgument, "secret shop_key")
}

func TestSharedFilesHiddenFromUsers(t *testing.T) {
	const kind = warrenv1.SecretKind_SECRET_KIND_SHARED_FILE
	s := ServeSecrets(t, &warrenv1.Secret{Meta: &warrenv1.Meta{Id: "shared-file/a.key"}, Spec: &warrenv1.SecretSpec{Kind: kind, Name: "a.key"}, Versions: []*warrenv1.SecretVersion{{Number: 1}}})
	_, err := Call(s, s.Secrets.GetSecret, &warrenv1.GetSecretRequest{Kind: kind, Name: "a.key"})
	Refused(t, err, connect.CodeInvalidArgument, "managed by Warren")
	_, err = Call(s, s.Secrets.ListSecrets, &warrenv1.ListSecretsRequest{Kind: kind})
	Refused(t, err, connect.CodeInvalidArgument)
	_, err = Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Kind: kind, Name: "a.key", Value: []byte("x")})
	Refused(t, err, connect.CodeInvalidArgument)
	_, err = Call(s, s.Secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Kind: kind, Name: "a.key"})
	Refused(t, err, connect.CodeInvalidArgument)
	_, err = s.CreateSecret(kind, "b.key", "x")
	Refused(t, err, connect.CodeInvalidArgument)
	_, err = createSpec(s, Spec("thief", Using(&warrenv1.SecretUse{Kind: kind, Name: "a.key"})))
	Refused(t, err, connect.CodeInvalidArgument, "programs cannot receive the certificates of routes")
}

// The services are planned one after the other, and the second one gets the route of the first one.
func TestStackDeployMovesRouteBetweenServices(t *testing.T) {
	s := ServeSecrets(t, ingressNode(FirstNode, "n1", 1))
	if _, err := s.Deploy(StackOf("k", Spec("shop_a", routed("shop.test")), Spec("shop_b"))); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Deploy(StackOf("k", Spec("shop_b", routed("shop.test")), Spec("shop_a"))); err != nil {
		t.Errorf("a moved route: %v", err)
	}
	_, err := s.Deploy(StackOf("k", Spec("shop_a", routed("shop.test")), Spec("shop_b", routed("shop.test"))))
	Refused(t, err, connect.CodeInvalidArgument, "already go to service shop_b")
}

func TestMoveRoute(t *testing.T) {
	serving := func(t *warrenv1.Task) {
		t.Status.Address, t.Status.Serving, t.Status.ExposedPort = "10.208.1.2", true, 80
	}
	running := statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING)
	old := statetest.Replicated("old", 1, func(s *warrenv1.Service) {
		routed("www.test", "shop.test/v1")(s.Spec)
		s.Spec.Routes[1].Port, s.Spec.Routes[1].Sticky = 8080, true
		s.Spec.Labels = map[string]string{specs.StackLabel: "shop"}
	})
	next := statetest.Replicated("next", 1)
	r := ServeTLS(t, ingressNode(FirstNode, "n1", 1), old, next, statetest.Revision(old), statetest.Revision(next), statetest.Task("t1", "old", 1, FirstNode, running, serving))
	r.Answer(FirstNode, "n1", func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		if port := ask.GetForward().GetStart().GetPort(); ask.GetForward().GetTaskId() == "t1" || port == 9090 {
			return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Port{Port: &warrenv1.PortData{}}}}
		}
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Error{Error: "no program listens"}}}
	})
	routes := warrenv1connect.NewRouteServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	move := func(host, path, to string, port uint32) (*warrenv1.MoveRouteResponse, error) {
		res, err := routes.MoveRoute(t.Context(), &warrenv1.MoveRouteRequest{Host: host, Path: path, Service: to, Port: port})
		if err != nil {
			return nil, err
		}
		return res, nil
	}
	_, err := move("shop.test", "/v1", "next", 0)
	Refused(t, err, connect.CodeFailedPrecondition, "no task of service next receives requests", "warrenctl why next")
	statetest.Put(t, r.Store, statetest.Task("t2", "next", 1, FirstNode, running, serving))
	_, err = move("shop.test", "/v1", "next", 0)
	Refused(t, err, connect.CodeFailedPrecondition, "listens on port 80 or 8080,", "warrenctl route move shop.test/v1=PORT next")
	_, err = move("shop.test", "", "next", 0)
	Refused(t, err, connect.CodeNotFound, "no service has the route shop.test", "--route-add shop.test")
	_, err = move("shop.test", "/v1", "old", 0)
	Refused(t, err, connect.CodeFailedPrecondition, "already go to service old")

	before := r.Store.Snapshot()
	res, err := move("shop.test", "/v1/", "next", 9090)
	if err != nil {
		t.Fatal(err)
	}
	if r := res.GetRoute(); !r.GetSticky() || r.GetPort() != 9090 || res.GetServiceName() != "next" || res.GetPreviousServiceName() != "old" {
		t.Errorf("the response is %v", res)
	}
	if len(res.GetWarnings()) != 1 || !strings.Contains(res.GetWarnings()[0], "belongs to stack shop: remove the route from its file") {
		t.Errorf("warnings: %q", res.GetWarnings())
	}
	now := r.Store.Snapshot()
	if a, b := now.ServiceByName("old"), now.ServiceByName("next"); len(a.GetSpec().GetRoutes()) != 1 || len(b.GetSpec().GetRoutes()) != 1 ||
		a.GetMeta().GetVersion() != b.GetMeta().GetVersion() || a.GetRevision() != before.ServiceByName("old").GetRevision() || b.GetRevision() != before.ServiceByName("next").GetRevision() {
		t.Errorf("one transaction must change both services without replacing tasks: %v, %v", a, b)
	}
	if res, err := move("www.test", "", "next", 0); err != nil || res.GetRoute().GetPort() != 9090 {
		t.Errorf("the port of the other route: %v, %v", res, err)
	}
}

func TestListRoutesWithCertificates(t *testing.T) {
	serving := func(t *warrenv1.Task) { t.Status.Address, t.Status.Serving = "10.208.1.2", true }
	plain := statetest.Replicated("plain", 1, func(s *warrenv1.Service) {
		routed("a.test")(s.Spec)
		s.Spec.Routes[0].Scheme = warrenv1.RouteScheme_ROUTE_SCHEME_HTTP
	})
	shop := statetest.Replicated("shop", 2, func(s *warrenv1.Service) {
		routed("shop.test/v1", "shop.test", "new.test")(s.Spec)
		s.Spec.Routes[0].Port = 8080
	})
	running := statetest.In(warrenv1.TaskState_TASK_STATE_RUNNING)
	r := ServeTLS(t, ingressNode(FirstNode, "n1", 1), ingressNode(SecondNode, "n2", 2), plain, shop, statetest.Revision(shop),
		statetest.Task("t1", "shop", 1, FirstNode, running, serving),
		statetest.Task("t2", "shop", 2, FirstNode, running, serving, func(t *warrenv1.Task) { t.Status.ClosedPorts = []*warrenv1.TaskPort{{Port: 8080}} }))
	expires := timestamppb.New(time.Now().Add(time.Hour))
	why := &warrenv1.Reason{
		Code: warrenv1.ReasonCode_REASON_CODE_CERTIFICATE_DNS, Text: "NXDOMAIN",
		Details: &warrenv1.Reason_Certificate{Certificate: &warrenv1.CertificateReason{Host: "new.test"}},
	}
	r.Answer(FirstNode, "n1", func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		states := []*warrenv1.CertificateState{{Host: "shop.test", ExpiresAt: expires}, {Host: "new.test", Problem: why}}
		if renew := ask.GetRenewCertificate(); renew != nil {
			if renew.GetHost() != "shop.test" || !renew.GetRevoke() {
				return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Error{Error: "the CA has refused"}}}
			}
			states = states[:1]
		}
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_Certificates{Certificates: &warrenv1.CertificateStates{Certificates: states}}}}
	})
	routes := warrenv1connect.NewRouteServiceClient(rpc.NewClient(r.Locally(nil), "http://manager"))
	res, err := routes.ListRoutes(t.Context(), &warrenv1.ListRoutesRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range res.GetRoutes() {
		got = append(got, fmt.Sprintf("%s%s %s %d %v %s", e.GetRoute().GetHost(), e.GetRoute().GetPath(), e.GetServiceName(), e.GetServing(), e.GetCertificate().GetExpiresAt() != nil, e.GetProblem()))
	}
	want := []string{
		"a.test plain 0 false no task receives requests: `warrenctl why plain` shows the reason",
		"new.test shop 2 false the CA finds no valid address of new.test in the DNS: NXDOMAIN; create a DNS record that points to a node with warren-ingress",
		"shop.test shop 2 true ",
		"shop.test/v1 shop 1 true ",
	}
	if !slices.Equal(got, want) || !slices.Equal(res.GetNodes(), []string{"n1", "n2"}) || len(res.GetNotices()) != 1 || !strings.Contains(res.GetNotices()[0], "`warrenctl node update --ingress n1 n2`") {
		t.Errorf("got %q, %v", got, res)
	}

	explained, err := warrenv1connect.NewExplainServiceClient(rpc.NewClient(r.Locally(nil), "http://manager")).Explain(t.Context(), &warrenv1.ExplainRequest{Ref: "shop"})
	if err != nil || !slices.ContainsFunc(explained.GetCauses(), func(c *warrenv1.Cause) bool {
		return strings.HasPrefix(c.GetMessage(), "route new.test: the CA finds no valid address") && strings.HasPrefix(c.GetRemedy(), "create a DNS record")
	}) {
		t.Errorf("why: %v, %v", explained, err)
	}

	renewed, err := routes.RenewCertificate(t.Context(), &warrenv1.RenewCertificateRequest{Host: "Shop.test", Revoke: true})
	if err != nil || renewed.GetCertificate().GetHost() != "shop.test" {
		t.Errorf("renew: %v, %v", renewed, err)
	}
	_, err = routes.RenewCertificate(t.Context(), &warrenv1.RenewCertificateRequest{Host: "new.test"})
	Refused(t, err, connect.CodeFailedPrecondition, "node n1: the CA has refused")
	_, err = routes.RenewCertificate(t.Context(), &warrenv1.RenewCertificateRequest{Host: "a.test"})
	Refused(t, err, connect.CodeNotFound, "no route with HTTPS has the host name a.test")
}

func TestListRoutesWhileIngressNodeIsMissing(t *testing.T) {
	shop := statetest.Replicated("shop", 1, func(s *warrenv1.Service) { routed("shop.test")(s.Spec) })
	list := func(objects ...state.Object) *warrenv1.ListRoutesResponse {
		s := Serve(t, append(objects, shop)...)
		return Must(s, warrenv1connect.NewRouteServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL)).ListRoutes, &warrenv1.ListRoutesRequest{Service: "shop"})
	}
	res := list()
	if len(res.GetNotices()) != 1 || !strings.Contains(res.GetNotices()[0], "apt install warren-ingress") || res.GetRoutes()[0].GetProblem() != "no node receives web requests" {
		t.Errorf("without warren-ingress: %v", res)
	}
	away := ingressNode(FirstNode, "n1", 1)
	away.Status.State = warrenv1.NodeState_NODE_STATE_UNKNOWN
	res = list(away)
	if len(res.GetNodes()) != 0 || len(res.GetNotices()) != 2 || !strings.Contains(res.GetNotices()[0], "node n1, which manages the certificates, does not answer: the node is unknown") {
		t.Errorf("the node is away: %v", res)
	}
}

func TestGetInternalCA(t *testing.T) {
	s := ServeSecrets(t)
	routes := warrenv1connect.NewRouteServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL))
	_, err := Call(s, routes.GetInternalCA, &warrenv1.GetInternalCARequest{})
	Refused(t, err, connect.CodeNotFound, "no internal CA yet")
	const id = "shared-file/internal/ca.crt"
	data, err := s.CA.SealSecret(id, 3, []byte("PEM"))
	if err != nil {
		t.Fatal(err)
	}
	statetest.Put(t, s.Store, data, &warrenv1.Secret{
		Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SHARED_FILE, Name: "internal/ca.crt"},
		Versions: []*warrenv1.SecretVersion{{Number: 3}},
	})
	if got := Must(s, routes.GetInternalCA, &warrenv1.GetInternalCARequest{}).GetCertificate(); got != "PEM" {
		t.Errorf("got %q", got)
	}
}

func TestRotateInternalCA(t *testing.T) {
	s := ServeSecrets(t)
	routes := warrenv1connect.NewRouteServiceClient(rpc.NewClient(s.HTTP.Client(), s.URL))
	_, err := Call(s, routes.RotateInternalCA, &warrenv1.RotateInternalCARequest{})
	Refused(t, err, connect.CodeNotFound, "no internal CA yet")
	store := func(pem string) {
		const id = "shared-file/internal/ca.crt"
		data, err := s.CA.SealSecret(id, 1, []byte(pem))
		if err != nil {
			t.Fatal(err)
		}
		statetest.Put(t, s.Store, data, &warrenv1.Secret{
			Meta: &warrenv1.Meta{Id: id}, Spec: &warrenv1.SecretSpec{Kind: warrenv1.SecretKind_SECRET_KIND_SHARED_FILE, Name: "internal/ca.crt"},
			Versions: []*warrenv1.SecretVersion{{Number: 1}},
		})
	}
	store("OLD")
	_, feed := s.Store.Watch()
	done := make(chan struct{})
	go func() { // as warren-ingress does when the old CA is gone
		defer close(done)
		if _, err := feed.Next(t.Context()); err == nil {
			store("NEW")
		}
	}()
	if got := Must(s, routes.RotateInternalCA, &warrenv1.RotateInternalCARequest{}).GetCertificate(); got != "NEW" {
		t.Errorf("got %q", got)
	}
	<-done
}
