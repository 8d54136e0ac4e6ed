package api_test

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"buf.build/go/protovalidate"
	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	"github.com/cuemby/warren/internal/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// stackOf returns a request that deploys these services, their network shop_default, the volume
// shop_data and the secret shop_key.
func stackOf(key string, services ...*warrenv1.ServiceSpec) *warrenv1.DeployStackRequest {
	for _, s := range services {
		s.Networks = []*warrenv1.NetworkAttachment{{Network: "shop_default", Aliases: []string{strings.TrimPrefix(s.GetName(), "shop_")}}}
	}
	return &warrenv1.DeployStackRequest{Name: "shop", Spec: &warrenv1.StackSpec{
		Services: services,
		Networks: []*warrenv1.NetworkSpec{{Name: "shop_default"}},
		Volumes:  []*warrenv1.VolumeSpec{{Name: "shop_data"}},
		Secrets:  []*warrenv1.StackSecret{{Spec: &warrenv1.SecretSpec{Name: "shop_key"}}},
	}, SecretValues: [][]byte{[]byte(key)}}
}

// withKey makes a service use the secret shop_key and the volume shop_data.
func withKey(s *warrenv1.ServiceSpec) {
	s.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "shop_key"}}
	s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data"}}
}

func publishing(port uint32) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		s.Endpoint = &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Target: 80, Published: port}}}
	}
}

// deploy deploys a copy of the request, because the helpers of this file change their arguments.
func (s *served) deploy(req *warrenv1.DeployStackRequest) (*warrenv1.DeployStackResponse, error) {
	s.t.Helper()
	return call(s, s.stacks.DeployStack, proto.CloneOf(req))
}

// describeChanges returns the changes of a deploy as text, such as "update service shop_web*". The
// star means that the deploy replaces tasks.
func describeChanges(changes []*warrenv1.StackChange) []string {
	var all []string
	for _, c := range changes {
		if c.GetAction() == warrenv1.StackAction_STACK_ACTION_KEEP {
			continue
		}
		text := strings.ToLower(strings.TrimPrefix(c.GetAction().String(), "STACK_ACTION_") + " " + strings.TrimPrefix(c.GetKind().String(), "STACK_OBJECT_KIND_") + " " + c.GetName())
		if c.GetReplacesTasks() {
			text += "*"
		}
		all = append(all, text)
	}
	slices.Sort(all)
	return all
}

func (s *served) wantDeploy(req *warrenv1.DeployStackRequest, want ...string) *warrenv1.DeployStackResponse {
	s.t.Helper()
	planned := proto.CloneOf(req)
	planned.DryRun = true
	index := s.store.Snapshot().Index()
	plan, err := s.deploy(planned)
	if err != nil {
		s.t.Fatal(err)
	}
	if now := s.store.Snapshot().Index(); now != index {
		s.t.Errorf("the dry run has written")
	}
	res, err := s.deploy(req)
	if err != nil {
		s.t.Fatal(err)
	}
	if got := describeChanges(res.GetChanges()); !slices.Equal(got, want) {
		s.t.Errorf("got the changes %q, want %q", got, want)
	}
	if got := describeChanges(plan.GetChanges()); !slices.Equal(got, want) {
		s.t.Errorf("the dry run returned the changes %q, want %q", got, want)
	}
	if len(want) == 0 && s.store.Snapshot().Index() != index {
		s.t.Error("a deploy without changes has written")
	}
	return res
}

// run gives each service one running task of its current revision.
func (s *served) run() {
	s.t.Helper()
	for service := range s.store.Snapshot().Services() {
		id := service.GetMeta().GetId()
		statetest.Put(s.t, s.store, statetest.Task("t-"+id, id, 1, "n1", statetest.Of(service.GetRevision())))
	}
}

func TestDeployStackWritesOnlyDifferences(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	web := func(edits ...func(*warrenv1.ServiceSpec)) *warrenv1.ServiceSpec { return spec("shop_web", edits...) }
	res := s.wantDeploy(stackOf("k1", web(withKey), spec("shop_db")),
		"create network shop_default", "create secret shop_key", "create service shop_db", "create service shop_web", "create volume shop_data")
	if res.GetStack().GetDeploy() != 1 || res.GetStack().GetMeta().GetVersion() == 0 {
		t.Errorf("got stack %v", res.GetStack())
	}
	s.run()
	s.wantDeploy(stackOf("k1", web(withKey), spec("shop_db")))
	s.wantDeploy(stackOf("k1", spec("shop_db"), web(withKey))) // the order does not matter
	resolved := web(withKey, func(s *warrenv1.ServiceSpec) {
		s.Placement = &warrenv1.Placement{ImagePlatforms: []string{"linux/amd64"}}
	})
	if _, err := s.deploy(stackOf("k1", resolved, spec("shop_db"))); err != nil {
		t.Fatal(err)
	}
	if got := must(s, s.stacks.ListStackDeploys, &warrenv1.ListStackDeploysRequest{Name: "shop"}).GetDeploys(); len(got) != 1 {
		t.Errorf("got %d deploys of the same content", len(got))
	}
	s.wantDeploy(stackOf("k2", web(withKey), spec("shop_db")), "update secret shop_key", "update service shop_web*")
	scaled := func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 1 }
	s.wantDeploy(stackOf("k2", web(withKey), spec("shop_db", scaled)), "update service shop_db")
	s.wantDeploy(stackOf("k2", web(withKey)), "leave service shop_db")
	pruned := stackOf("k2", web(withKey))
	pruned.Prune = true
	s.wantDeploy(pruned, "remove service shop_db")
	for _, service := range must(s, s.stacks.GetStack, &warrenv1.GetStackRequest{Name: "shop"}).GetEntry().GetServices() {
		if removing := service.GetService().GetSpec().GetName() == "shop_db"; service.GetService().GetRemoving() != removing {
			t.Errorf("service %s: removing is %v", service.GetService().GetSpec().GetName(), !removing)
		}
	}
}

// The files do not contain the number that `service update --force` increases.
func TestDeployStackAfterForcedUpdateReplacesNoTasks(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	req := stackOf("k", spec("shop_web"))
	if _, err := s.deploy(req); err != nil {
		t.Fatal(err)
	}
	forced := proto.CloneOf(s.store.Snapshot().ServiceByName("shop_web").GetSpec())
	forced.Task.Force++
	must(s, s.services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "shop_web", Spec: forced})
	s.run()
	s.wantDeploy(req)
	scaled := stackOf("k", spec("shop_web", func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 1 }))
	s.wantDeploy(scaled, "update service shop_web")
	res := must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	if got := describeChanges(res.GetChanges()); !slices.Equal(got, []string{"update service shop_web"}) {
		t.Errorf("the rollback made the changes %q", got)
	}
}

// If the secret becomes a template (template_driver), the file in the tasks gets another content,
// although the stored value stays the same.
func TestDeployStackReplacesTasksIfSecretBecomesTemplate(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	req := stackOf("{{.Task.Slot}}", spec("shop_web", withKey))
	if _, err := s.deploy(req); err != nil {
		t.Fatal(err)
	}
	s.run()
	req.Spec.Secrets[0].Spec.Template = true
	s.wantDeploy(req, "update secret shop_key", "update service shop_web*")
	s.wantDeploy(req)
}

func TestDeployStackRefusesTemplateThatAgentsCannotUse(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	for text, want := range map[string]string{"{{range .X}}{{end}}": "line 1", "{{.Task.Slot | len}}": "the agent of node n1 is too old"} {
		req := stackOf(text, spec("shop_web", withKey))
		req.Spec.Secrets[0].Spec.Template = true
		if _, err := s.deploy(req); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

// A secret of a stack can also be used by services outside the stack.
func TestDeployStackUpdatesOtherServicesWithSecret(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	s.wantDeploy(stackOf("k1", spec("shop_web", withKey)),
		"create network shop_default", "create secret shop_key", "create service shop_web", "create volume shop_data")
	must(s, s.services.CreateService, &warrenv1.CreateServiceRequest{Spec: spec("other", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "shop_key"}}
	})})
	s.wantDeploy(stackOf("k1", spec("shop_web", withKey), spec("shop_left", withKey)), "create service shop_left")
	s.run()
	res := s.wantDeploy(stackOf("k2", spec("shop_web", withKey)), "leave service shop_left*", "update secret shop_key", "update service shop_web*")
	if !slices.ContainsFunc(res.GetWarnings(), func(w string) bool { return strings.HasPrefix(w, "other: the service does not belong") }) {
		t.Errorf("got warnings %q", res.GetWarnings())
	}
	for _, name := range []string{"shop_web", "shop_left", "other"} {
		service := s.store.Snapshot().ServiceByName(name)
		if got := service.GetSpec().GetTask().GetContainer().GetSecrets()[0].GetVersion(); got != 2 || service.GetRevision() != 2 {
			t.Errorf("%s uses version %d at revision %d, want 2 and 2", name, got, service.GetRevision())
		}
	}
}

func TestDeployStackCanSwapPortsOfServices(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	if _, err := s.deploy(stackOf("k", spec("shop_a", publishing(80)), spec("shop_b", publishing(81)), spec("shop_c", publishing(82)))); err != nil {
		t.Fatal(err)
	}
	exchanged := stackOf("k", spec("shop_a", publishing(81)), spec("shop_b", publishing(80)), spec("shop_d", publishing(82)))
	exchanged.Prune = true
	s.wantDeploy(exchanged, "create service shop_d", "remove service shop_c", "update service shop_a", "update service shop_b")
	for name, edited := range map[string]*warrenv1.DeployStackRequest{
		"kept":  stackOf("k", spec("shop_new", publishing(81)), spec("shop_a", publishing(81)), spec("shop_b", publishing(80))),
		"twice": stackOf("k", spec("shop_new", publishing(90)), spec("shop_newer", publishing(90))),
	} {
		_, err := s.deploy(edited)
		if refused(t, err, connect.CodeInvalidArgument, "already published by service"); !strings.Contains(err.Error(), "spec.services[") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Users of Compose files cannot follow advice such as `warrenctl service update --publish-rm`: the
// next deploy would change the service again.
func TestDeployStackErrorsFitComposeFiles(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	data := func(options map[string]string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) {
			withKey(s)
			s.Task.Container.Mounts[0].Volume = &warrenv1.VolumeMount{Options: options}
		}
	}
	if _, err := s.deploy(stackOf("k", spec("shop_a", publishing(80)), spec("shop_b", data(nil)))); err != nil {
		t.Fatal(err)
	}
	nfs := map[string]string{"type": "nfs", "device": ":/data", "o": "addr=10.0.0.5"}
	changed := stackOf("k", spec("shop_b", data(nfs)))
	changed.Spec.Volumes[0].Options = nfs
	relative := stackOf("k", spec("shop_b", withKey))
	relative.Spec.Services[0].Task.Container.Mounts[0].Target = "c:/data"
	for name, c := range map[string]struct {
		deploy *warrenv1.DeployStackRequest
		want   string
	}{
		"port of a service outside the files": {
			stackOf("k", spec("shop_new", publishing(80))),
			"spec.services[0]: port 80/tcp is already published by service shop_a, which is no longer in the files: remove it with --prune, or publish another port",
		},
		"port of a service in the files": {
			stackOf("k", spec("shop_a", publishing(80)), spec("shop_new", publishing(80))),
			"spec.services[1]: port 80/tcp is already published by service shop_a: publish another port",
		},
		"other options of a volume": {
			changed,
			"spec.volumes[0].options: volume shop_data already exists with no options, not type=nfs,device=:/data,o=addr=10.0.0.5: restore these options, or choose another name; `warrenctl volume rm shop_data` deletes it with its data",
		},
		"relative path in the container": {
			relative,
			"spec.services[0].task.container.mounts[0].target: must be an absolute path in the container, but not / itself",
		},
	} {
		_, err := s.deploy(c.deploy)
		if refused(t, err, connect.CodeInvalidArgument); !strings.HasSuffix(err.Error(), ": "+c.want) {
			t.Errorf("%s: got %v, want %s", name, err, c.want)
		}
	}
}

// paths returns the paths of the fields that an error is about.
func paths(t *testing.T, err error) []string {
	t.Helper()
	told := new(connect.Error)
	if !errors.As(err, &told) || told.Code() != connect.CodeInvalidArgument {
		t.Fatalf("got %v, want invalid_argument", err)
	}
	var all []string
	for _, detail := range told.Details() {
		if message, err := connectproto.UnmarshalErrorDetail(detail); err == nil {
			for _, v := range message.(*validate.Violations).GetViolations() {
				all = append(all, protovalidate.FieldPathString(v.GetField())+" "+v.GetRuleId())
			}
		}
	}
	slices.Sort(all)
	return all
}

func TestDeployStackReportsAllProblems(t *testing.T) {
	foreign := statetest.Replicated("shop_taken", 1)
	s := serveSecrets(t, statetest.Node("n1"), foreign, statetest.Revision(foreign), &warrenv1.Network{Meta: &warrenv1.Meta{Id: "shared"}, Spec: &warrenv1.NetworkSpec{Name: "shared"}})
	req := stackOf("", spec("shop_web", func(s *warrenv1.ServiceSpec) {
		s.Placement = &warrenv1.Placement{Constraints: []string{"node.hostname == n1", "node.labels.disk == ssd"}}
	}), spec("shop_db", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Secrets = []*warrenv1.SecretUse{{Name: "absent", Target: "a"}}
		s.Placement = &warrenv1.Placement{ImagePlatforms: []string{"linux/s390x"}}
	}), spec("shop_taken"), spec("shop_bad", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "Nginx" }), spec("shop_bad"))
	req.Spec.Services[0].Networks[0].Network = "missing"
	req.Spec.Networks = append(req.Spec.Networks, &warrenv1.NetworkSpec{Name: "shared"})
	req.Spec.ExternalVolumes = []string{"gone"}
	index := s.store.Snapshot().Index()
	_, err := s.deploy(req)
	want := []string{
		"spec.external_volumes[0] volume.missing",
		"spec.networks[1].name stack.owner",
		"spec.secrets[0].spec secret.value",
		"spec.services[0].networks[0].network network",
		"spec.services[0].placement.constraints[1] waiting.constraint",
		"spec.services[1].task.container.image waiting.platform",
		"spec.services[1].task.container.secrets[0].name secret.missing",
		"spec.services[2].name stack.owner",
		"spec.services[3].task.container.image image",
		"spec.services[4].name stack.twice",
	}
	if got := paths(t, err); !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if s.store.Snapshot().Index() != index {
		t.Error("a refused deploy has written")
	}
}

func TestDeployStackAcceptsUnmetConstraintIfAllowed(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	req := stackOf("k", spec("shop_web", func(s *warrenv1.ServiceSpec) {
		s.Placement = &warrenv1.Placement{Constraints: []string{"node.labels.disk == ssd"}}
	}))
	if _, err := s.deploy(req); err == nil {
		t.Error("accepted without allow_waiting")
	}
	req.AllowWaiting = true
	res, err := s.deploy(req)
	if err != nil {
		t.Fatal(err)
	}
	if len(res.GetWarnings()) != 1 || !strings.HasPrefix(res.GetWarnings()[0], "shop_web: no node meets") {
		t.Errorf("got warnings %q", res.GetWarnings())
	}
	req.AllowWaiting = false
	s.wantDeploy(req) // unchanged services are not checked again
}

func TestRollBackStackRestoresContent(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	if _, err := s.deploy(stackOf("k1", spec("shop_web", withKey), spec("shop_old"))); err != nil {
		t.Fatal(err)
	}
	_, err := call(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	refused(t, err, connect.CodeFailedPrecondition, "no earlier deploy")
	second := stackOf("k2", spec("shop_web", withKey, func(s *warrenv1.ServiceSpec) { s.GetReplicated().Replicas = 7 }), spec("shop_new"))
	second.Prune = true
	if _, err := s.deploy(second); err != nil {
		t.Fatal(err)
	}
	statetest.Remove(t, s.store, state.KeyOf(s.store.Snapshot().ServiceByName("shop_old")))
	plan := must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop", DryRun: true})
	res := must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	want := []string{"create service shop_old", "remove service shop_new", "update secret shop_key", "update service shop_web"}
	if got := describeChanges(res.GetChanges()); !slices.Equal(got, want) || !slices.Equal(describeChanges(plan.GetChanges()), want) {
		t.Errorf("got %q, planned %q", got, describeChanges(plan.GetChanges()))
	}
	web := s.store.Snapshot().ServiceByName("shop_web")
	if web.GetRevision() != 1 || !web.GetReverted() || web.GetSpec().GetReplicated().GetReplicas() != 2 || web.GetSpec().GetTask().GetContainer().GetSecrets()[0].GetVersion() != 1 {
		t.Errorf("got service %v", web)
	}
	deploys := must(s, s.stacks.ListStackDeploys, &warrenv1.ListStackDeploysRequest{Name: "shop"}).GetDeploys()
	if len(deploys) != 3 || deploys[0].GetNumber() != 3 || deploys[0].GetRollbackOf() != 1 || deploys[0].GetBy() != "root" || res.GetStack().GetDeploy() != 3 {
		t.Errorf("got deploys %v", deploys)
	}
	// After the rollback, the original request changes nothing.
	s.wantDeploy(stackOf("k1", spec("shop_web", withKey), spec("shop_old")))
}

// If the update of a service failed in the restored deploy, the service rolled back by itself. The
// rollback of the stack must not start the failing version again.
func TestRollBackStackLeavesOutFailedVersions(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	for i, image := range []string{"nginx:1", "nginx:2", "nginx:3"} {
		replicas := uint32(i + 1)
		if _, err := s.deploy(stackOf("k", spec("shop_web", func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Image, s.GetReplicated().Replicas = image, replicas
		}))); err != nil {
			t.Fatal(err)
		}
	}
	id := s.store.Snapshot().ServiceByName("shop_web").GetMeta().GetId()
	second := proto.CloneOf(s.store.Snapshot().Revision(id, 2))
	second.Failure = "1 of 2 tasks failed"
	statetest.Put(t, s.store, second)
	must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	web := s.store.Snapshot().ServiceByName("shop_web")
	if web.GetRevision() != 1 || web.GetSpec().GetTask().GetContainer().GetImage() != "nginx:1" || web.GetSpec().GetReplicated().GetReplicas() != 2 {
		t.Errorf("got service %v, want revision 1 with the 2 replicas of deploy 2", web)
	}
}

// The failed version listened on another port than the version before it. The current version has a
// third port, or is the version that the service rolled back to.
func TestRollBackStackRestoresPortsOfWorkingVersion(t *testing.T) {
	for image, target := range map[string]uint32{"nginx:3": 9090, "nginx:1": 80} {
		s := serveSecrets(t, statetest.Node("n1"))
		deploy := func(image string, target, replicas uint32) {
			t.Helper()
			if _, err := s.deploy(stackOf("k", spec("shop_web", ingress(8000, target), func(s *warrenv1.ServiceSpec) {
				s.Task.Container.Image, s.GetReplicated().Replicas = image, replicas
			}))); err != nil {
				t.Fatal(err)
			}
		}
		deploy("nginx:1", 80, 1)
		deploy("nginx:2", 8080, 2)
		second := proto.CloneOf(s.store.Snapshot().Revision(s.store.Snapshot().ServiceByName("shop_web").GetMeta().GetId(), 2))
		second.Failure = "1 of 2 tasks failed"
		statetest.Put(t, s.store, second)
		must(s, s.services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "shop_web"})
		deploy(image, target, 3)
		must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
		web := s.store.Snapshot().ServiceByName("shop_web")
		if web.GetRevision() != 1 || web.GetSpec().GetReplicated().GetReplicas() != 2 || web.GetSpec().GetEndpoint().GetPorts()[0].GetTarget() != 80 {
			t.Errorf("from %s: got service %v, want revision 1 with its port 80", image, web)
		}
	}
}

// The version before the failed one needs a secret that a user has deleted since then.
func TestRollBackStackWithoutDeletedSecrets(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	s.createdSecret(aSecret, "old", "x")
	for _, edit := range []func(*warrenv1.ServiceSpec){
		using(&warrenv1.SecretUse{Name: "old"}),
		func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:2" },
		func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:3" },
	} {
		if _, err := s.deploy(stackOf("k", spec("shop_web", edit))); err != nil {
			t.Fatal(err)
		}
	}
	second := proto.CloneOf(s.store.Snapshot().Revision(s.store.Snapshot().ServiceByName("shop_web").GetMeta().GetId(), 2))
	second.Failure = "1 of 2 tasks failed"
	statetest.Put(t, s.store, second)
	must(s, s.secrets.DeleteSecret, &warrenv1.DeleteSecretRequest{Kind: aSecret, Name: "old"})
	must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	if image := s.store.Snapshot().ServiceByName("shop_web").GetSpec().GetTask().GetContainer().GetImage(); image != "nginx:2" {
		t.Errorf("got image %s, want that of deploy 2", image)
	}
}

// Many stacks are deployed from several files, one after the other.
func TestRollBackStackKeepsServicesOfOtherComposeFiles(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	image := func(image string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = image }
	}
	for _, req := range []*warrenv1.DeployStackRequest{
		stackOf("k", spec("shop_db")), stackOf("k", spec("shop_web")), stackOf("k", spec("shop_web", image("nginx:2")), spec("shop_new")),
	} {
		if _, err := s.deploy(req); err != nil {
			t.Fatal(err)
		}
	}
	res := must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	if got, want := describeChanges(res.GetChanges()), []string{"leave service shop_db", "remove service shop_new", "update service shop_web"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if s.store.Snapshot().ServiceByName("shop_db").GetRemoving() {
		t.Error("the service of the other file is removed")
	}
}

// The other file was deployed for the first time after the restored deploy.
func TestRollBackStackKeepsLaterServicesOfOtherComposeFiles(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	updated := spec("shop_web", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:2" })
	for _, req := range []*warrenv1.DeployStackRequest{stackOf("k", spec("shop_web")), stackOf("k", spec("shop_db")), stackOf("k", updated)} {
		if _, err := s.deploy(req); err != nil {
			t.Fatal(err)
		}
	}
	res := must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop", Deploy: 1})
	if got, want := describeChanges(res.GetChanges()), []string{"leave service shop_db", "update service shop_web"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestStackKeepsNumberOfReplicasThatFilesDoNotContain(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	// with returns a request with the image. The files contain the number of replicas unless it is 0.
	with := func(image string, replicas uint32) *warrenv1.DeployStackRequest {
		req := stackOf("k", spec("shop_web", func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Image, s.GetReplicated().Replicas = image, max(replicas, 1)
		}))
		req.Spec.ReplicasInFiles = map[string]bool{"shop_web": replicas > 0}
		return req
	}
	scale := func(n uint32) {
		must(s, s.services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "shop_web", Replicas: n})
	}
	rollBack := func(to uint64) {
		plan := must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop", Deploy: to, DryRun: true})
		res := must(s, s.stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop", Deploy: to})
		if planned, got := describeChanges(plan.GetChanges()), describeChanges(res.GetChanges()); !slices.Equal(planned, got) {
			t.Errorf("the rollback to %d was planned as %q, but made %q", to, planned, got)
		}
	}
	want := func(what string, replicas uint32) {
		t.Helper()
		if got := s.store.Snapshot().ServiceByName("shop_web").GetSpec().GetReplicated().GetReplicas(); got != replicas {
			t.Errorf("%s: got %d replicas, want %d", what, got, replicas)
		}
	}
	if _, err := s.deploy(with("nginx:1", 0)); err != nil {
		t.Fatal(err)
	}
	want("a new service", 1)
	scale(4)
	s.wantDeploy(with("nginx:1", 0))
	want("the same files", 4)
	s.wantDeploy(with("nginx:2", 0), "update service shop_web")
	want("files without a number", 4)
	rollBack(1)
	want("rollback to files without a number", 4)
	s.wantDeploy(with("nginx:2", 1), "update service shop_web") // deploy 4
	want("files with 1", 1)
	scale(4)
	s.wantDeploy(with("nginx:2", 3), "update service shop_web")
	want("files with 3", 3)
	rollBack(4)
	want("rollback to files with 1", 1)
	scale(0)
	if res, _ := s.deploy(with("nginx:2", 0)); len(res.GetWarnings()) != 1 || !strings.Contains(res.GetWarnings()[0], "service scale shop_web=1") {
		t.Errorf("got the warnings %q about a service without replicas", res.GetWarnings())
	}

	// Clients and managers of earlier versions do not send and store where the number comes from.
	earlier := with("nginx:3", 1)
	earlier.Spec.ReplicasInFiles = nil
	scale(4)
	s.wantDeploy(earlier, "update service shop_web")
	want("files with 1, deployed by an earlier version", 1)
	scale(4)
	number := s.store.Snapshot().Stack("shop").GetDeploy()
	s.wantDeploy(with("nginx:4", 0), "update service shop_web")
	rollBack(number)
	want("rollback to a deploy of an earlier version with 1", 4)
}

// The volumes of a removed stack stay, unless the request says otherwise. A second request can still
// delete them.
func TestDeleteStackFindsVolumesOfRemovedStack(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"), &warrenv1.Volume{Meta: &warrenv1.Meta{Id: "v"}, Spec: &warrenv1.VolumeSpec{
		Name: "shop_data", Labels: map[string]string{specs.StackLabel: "shop"},
	}})
	_, err := call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	refused(t, err, connect.CodeNotFound, "no stack is named")
	_, err = call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "blog", Volumes: true})
	refused(t, err, connect.CodeNotFound, "no stack is named")
	must(s, s.services.CreateService, &warrenv1.CreateServiceRequest{Spec: spec("report", func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data"}}
	})})
	_, err = call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop", Volumes: true})
	refused(t, err, connect.CodeFailedPrecondition, "service report uses it")
	must(s, s.services.DeleteService, &warrenv1.DeleteServiceRequest{Ref: "report"})
	for range 2 {
		res := must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop", Volumes: true})
		if stack := s.store.Snapshot().Stack("shop"); !stack.GetRemoving() || !stack.GetRemovingVolumes() || !proto.Equal(res.GetStack(), stack) || len(res.GetKeptVolumes()) > 0 {
			t.Errorf("got %v, and the state has %v", res, stack)
		}
	}
}

func TestDeleteStackKeepsVolumes(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	if _, err := s.deploy(stackOf("k", spec("shop_web"))); err != nil {
		t.Fatal(err)
	}
	res := must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	if !slices.Equal(res.GetKeptVolumes(), []string{"shop_data"}) || !res.GetStack().GetRemoving() || !s.store.Snapshot().ServiceByName("shop_web").GetRemoving() {
		t.Errorf("got %v", res)
	}
	_, err := call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "other"})
	refused(t, err, connect.CodeNotFound, "no stack is named")
}

func TestDeleteStackRefusedIfOtherServiceUsesIt(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	if _, err := s.deploy(stackOf("k", spec("shop_web"))); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		edit func(*warrenv1.ServiceSpec)
		hint string
	}{
		"blog": {func(s *warrenv1.ServiceSpec) { s.Networks = []*warrenv1.NetworkAttachment{{Network: "shop_default"}} }, "--network-rm shop_default"},
		"mail": {using(&warrenv1.SecretUse{Name: "shop_key"}), "--secret-rm shop_key"},
		"site": {func(s *warrenv1.ServiceSpec) {
			s.Routes = []*warrenv1.Route{{Host: "shop.test", CertificateSecret: "shop_key"}}
		}, "--route-rm"},
		"copy": {func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "shop_data", Target: "/data"}}
		}, "without its volumes"},
	} {
		must(s, s.services.CreateService, &warrenv1.CreateServiceRequest{Spec: spec(name, c.edit)})
		_, err := call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop", Volumes: true})
		refused(t, err, connect.CodeFailedPrecondition, "service "+name, c.hint)
		must(s, s.services.DeleteService, &warrenv1.DeleteServiceRequest{Ref: name})
	}
	must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	if res := must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop", Volumes: true}); !res.GetStack().GetRemovingVolumes() || len(res.GetKeptVolumes()) > 0 {
		t.Errorf("got %v", res)
	}
	if res := must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"}); len(res.GetKeptVolumes()) > 0 {
		t.Errorf("an earlier request deletes the volumes, but got %v", res)
	}
}

func TestDeleteStacksThatUseEachOther(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	on := func(network string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) {
			s.Networks = append(s.Networks, &warrenv1.NetworkAttachment{Network: network})
		}
	}
	shop := stackOf("k", spec("shop_web"))
	if _, err := s.deploy(shop); err != nil {
		t.Fatal(err)
	}
	must(s, s.stacks.DeployStack, &warrenv1.DeployStackRequest{Name: "blog", Spec: &warrenv1.StackSpec{
		Networks: []*warrenv1.NetworkSpec{{Name: "blog_default"}}, Services: []*warrenv1.ServiceSpec{spec("blog_web", on("shop_default"))},
	}})
	on("blog_default")(shop.GetSpec().GetServices()[0])
	if _, err := s.deploy(shop); err != nil {
		t.Fatal(err)
	}
	must(s, s.services.CreateService, &warrenv1.CreateServiceRequest{Spec: spec("user", on("blog_default"))})

	_, err := call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	refused(t, err, connect.CodeFailedPrecondition, "service blog_web")
	_, err = call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop", TogetherWith: []string{"blog"}})
	refused(t, err, connect.CodeFailedPrecondition, "stack blog cannot be removed: service user")
	must(s, s.services.DeleteService, &warrenv1.DeleteServiceRequest{Ref: "user"})
	_, err = call(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "blog"})
	refused(t, err, connect.CodeFailedPrecondition, "service shop_web")
	must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop", TogetherWith: []string{"blog"}})
	if s.store.Snapshot().Stack("blog").GetRemoving() {
		t.Error("the request also removes the other stack")
	}
	must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "blog", TogetherWith: []string{"shop"}})
}

func TestDeployStackReportsMissingDirectories(t *testing.T) {
	var asked atomic.Int32
	r, _ := machines(t, func(ask *warrenv1.OpenStream) []*warrenv1.RelayRequest {
		asked.Add(1)
		missing := slices.DeleteFunc(ask.GetFindPaths().GetPaths(), func(path string) bool { return path == "/srv/exists" })
		return []*warrenv1.RelayRequest{{Data: &warrenv1.RelayRequest_MissingPaths{MissingPaths: &warrenv1.MissingPaths{Paths: missing}}}}
	})
	stacks := warrenv1connect.NewStackServiceClient(rpc.NewClient(r.locally(nil), "http://manager"))
	req := &warrenv1.DeployStackRequest{Name: "shop", DryRun: true, Spec: &warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{spec("shop_web", func(s *warrenv1.ServiceSpec) {
		for i, path := range []string{"/srv/exists", "/srv/absent", "/srv/{{.Node.Hostname}}"} {
			s.Task.Container.Mounts = append(s.Task.Container.Mounts, &warrenv1.Mount{Type: warrenv1.MountType_MOUNT_TYPE_BIND, Source: path, Target: fmt.Sprint("/data", i)})
		}
	})}}}
	if _, err := stacks.DeployStack(t.Context(), req); err != nil || asked.Load() != 0 {
		t.Errorf("with agents of the first release: %v, asked %d times", err, asked.Load())
	}
	r.write(func(t *state.Transaction, s state.Snapshot) {
		for n := range s.Nodes() {
			state.Update(t, n, func(n *warrenv1.Node) {
				n.Facts.Features = []warrenv1.AgentFeature{warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES}
			})
		}
	})
	_, err := stacks.DeployStack(t.Context(), req)
	if got := paths(t, err); !slices.Equal(got, []string{"spec.services[0].task.container.mounts[1].source waiting.directory"}) {
		t.Errorf("got %q", got)
	}
	req.AllowWaiting = true
	if _, err := stacks.DeployStack(t.Context(), req); err != nil {
		t.Error(err)
	}
}

// The values of secrets must not appear anywhere outside the encrypted data.
func TestStackDeployRecordContainsUserButNoSecrets(t *testing.T) {
	const marker = "hunter2-marker"
	r := serveTLS(t, statetest.Node("n1"))
	stacks := warrenv1connect.NewStackServiceClient(rpc.NewClient(r.overTLS(r.user(warrenv1.Role_ROLE_OPERATOR, "olga")), r.url()))
	good, bad := stackOf(marker, spec("shop_web", withKey)), stackOf(marker, spec("shop_web", withKey), spec("shop_web"))
	res, err := stacks.DeployStack(t.Context(), good)
	if err != nil {
		t.Fatal(err)
	}
	_, refusal := stacks.DeployStack(t.Context(), bad)
	deploys, err := stacks.ListStackDeploys(t.Context(), &warrenv1.ListStackDeploysRequest{Name: "shop"})
	if err != nil || len(deploys.GetDeploys()) != 1 || deploys.GetDeploys()[0].GetBy() != "olga" {
		t.Fatalf("got %v, %v", deploys, err)
	}
	var saved bytes.Buffer
	if err := r.store.Snapshot().Save(&saved); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"the response": res.String(), "the error": fmt.Sprint(refusal), "the deploy": deploys.String(), "the audit log": r.audit.String(), "the state": saved.String(),
	} {
		if !strings.Contains(text, "shop") || strings.Contains(text, marker) {
			t.Errorf("%s contains a secret, or not the name of the stack: %s", name, text)
		}
	}
	if !strings.Contains(r.audit.String(), `"name":"olga"`) {
		t.Errorf("the audit log does not name the user: %s", r.audit)
	}
	store := state.NewStore()
	if err := store.Load(&saved); err != nil || store.Snapshot().StackDeploy("shop", 1) == nil {
		t.Errorf("a backup lacks the stack: %v", err)
	}
}

// A removal of the stack that was planned before the deploy must conflict with the deploy.
// Otherwise the removal would miss the service that the deploy creates again.
func TestDeployStackWithSameContentWritesStack(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	req := stackOf("k", spec("shop_web"))
	if _, err := s.deploy(req); err != nil {
		t.Fatal(err)
	}
	before := s.store.Snapshot().Stack("shop")
	statetest.Remove(t, s.store, state.KeyOf(s.store.Snapshot().ServiceByName("shop_web")))
	s.wantDeploy(req, "create service shop_web")
	after := s.store.Snapshot().Stack("shop")
	if after.GetDeploy() != before.GetDeploy() || after.GetMeta().GetVersion() == before.GetMeta().GetVersion() {
		t.Errorf("the stack was %v and is %v", before, after)
	}
}

// Clients wait until the changed services have the version of the returned stack.
func TestDeployStackReturnsItsOwnVersionIfAnotherDeployFollows(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	s.proposer.OnCommit(func(_, after state.Snapshot) {
		if after.Stack("shop").GetDeploy() == 1 { // another deploy, before the first one returns
			next := proto.CloneOf(after.Stack("shop"))
			next.Deploy = 2
			statetest.Put(t, s.store, next)
		}
	})
	res, err := s.deploy(stackOf("k", spec("shop_web")))
	if err != nil {
		t.Fatal(err)
	}
	now := s.store.Snapshot()
	if got, web := res.GetStack(), now.ServiceByName("shop_web"); now.Stack("shop").GetDeploy() != 2 || got.GetDeploy() != 1 || got.GetMeta().GetVersion() != web.GetMeta().GetVersion() {
		t.Errorf("got %v, want deploy 1 with the version of %v", got, web.GetMeta())
	}
}

// A script may run `stack rm` and immediately afterwards `stack deploy`.
func TestDeployStackWaitsForRemoval(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	req := stackOf("k", spec("shop_web"))
	if _, err := s.deploy(req); err != nil {
		t.Fatal(err)
	}
	must(s, s.stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	type result struct {
		res *warrenv1.DeployStackResponse
		err error
	}
	done := make(chan result, 1)
	go func() {
		res, err := s.stacks.DeployStack(t.Context(), proto.CloneOf(req))
		if err != nil {
			done <- result{nil, err}
			return
		}
		done <- result{res, nil}
	}()
	at := s.store.Snapshot()
	statetest.Remove(t, s.store, state.KeyOf(at.ServiceByName("shop_web")))
	select {
	case r := <-done:
		t.Fatalf("the deploy did not wait for the stack: %v", r)
	default:
	}
	statetest.Remove(t, s.store, state.KeyOf(at.Network("shop_default")), state.KeyOf(at.StackDeploy("shop", 1)), state.KeyOf(at.Stack("shop")))
	r := <-done
	if r.err != nil || !slices.Contains(describeChanges(r.res.GetChanges()), "create network shop_default") || r.res.GetStack().GetDeploy() != 1 {
		t.Errorf("got %v, %v", r.res, r.err)
	}
}

func TestWatchStackSendsChangedServices(t *testing.T) {
	s := serveSecrets(t, statetest.Node("n1"))
	if _, err := s.deploy(stackOf("k", spec("shop_a"), spec("shop_b"))); err != nil {
		t.Fatal(err)
	}
	if list := must(s, s.stacks.ListStacks, &warrenv1.ListStacksRequest{}).GetStacks(); len(list) != 1 || list[0].GetServiceCount() != 2 || list[0].GetConverged() != 0 {
		t.Errorf("got stacks %v", list)
	}
	stream, err := rpctest.Read(s.stacks.WatchStack(t.Context(), &warrenv1.WatchStackRequest{Name: "shop"}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	next := func() string {
		t.Helper()
		if !stream.Receive() {
			t.Fatal(stream.Err())
		}
		var names []string
		for _, e := range stream.Msg().GetServices() {
			names = append(names, e.GetService().GetSpec().GetName())
		}
		return fmt.Sprint(names, stream.Msg().GetRemoved(), stream.Msg().GetEnded())
	}
	if got := next(); got != "[shop_a shop_b] [] false" {
		t.Errorf("first: %s", got)
	}
	at := s.store.Snapshot()
	b := at.ServiceByName("shop_b").GetMeta().GetId()
	statetest.Put(t, s.store, statetest.Replicated("outside", 1), statetest.Task("t1", b, 1, "n1"))
	if got := next(); got != "[shop_b] [] false" {
		t.Errorf("after a task has started: %s", got)
	}
	statetest.Remove(t, s.store, state.KeyOf(at.ServiceByName("shop_a")))
	if got := next(); got != "[] [shop_a] false" {
		t.Errorf("after a service was deleted: %s", got)
	}
	statetest.Remove(t, s.store, state.KeyOf(at.Stack("shop")))
	if got := next(); got != "[] [] true" {
		t.Errorf("after the stack was deleted: %s", got)
	}
	if stream.Receive() {
		t.Error("the stream continues")
	}
}

func TestDeployStackNamesRemedyForUnmetRequirement(t *testing.T) {
	labelled := func(name, zone string) *warrenv1.Node {
		return statetest.Node(name, func(n *warrenv1.Node) {
			n.Spec = &warrenv1.NodeSpec{Labels: map[string]string{"zone": zone}}
			n.Facts.Resources = &warrenv1.Resources{NanoCpus: 2e9, MemoryBytes: 4 << 30}
		})
	}
	s := serveSecrets(t, labelled("n1", "a"), labelled("n2", "b"))
	in := func(zone string, edits ...func(*warrenv1.ServiceSpec)) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) {
			s.Placement = &warrenv1.Placement{Constraints: []string{"node.labels.zone == " + zone}}
			s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "data", Target: "/data"}}
			for _, edit := range edits {
				edit(s)
			}
		}
	}
	reserving := func(s *warrenv1.ServiceSpec) {
		s.Task.Reservations = &warrenv1.Resources{NanoCpus: 4e9, MemoryBytes: 1 << 30}
	}
	for name, c := range map[string]struct {
		services []*warrenv1.ServiceSpec
		want     string // "": accepted
	}{
		"a missing label":         {[]*warrenv1.ServiceSpec{spec("shop_web", in("c"))}, "no node meets the constraint node.labels.zone==c: label a node with `warrenctl node update --label-add zone=c NODE`"},
		"a large reservation":     {[]*warrenv1.ServiceSpec{spec("shop_web", in("a", reserving))}, "no node that may run the service has 4 cpus: reserve at most 2 cpus"},
		"a volume in two places":  {[]*warrenv1.ServiceSpec{spec("shop_web", in("a")), spec("shop_db", in("b"))}, "shop_web and shop_db use the volume data, but no node may run both: give each service its own volume with the name data-{{.Service.Name}}"},
		"a volume in one place":   {[]*warrenv1.ServiceSpec{spec("shop_web", in("a")), spec("shop_db", in("a"))}, ""},
		"volumes of each service": {[]*warrenv1.ServiceSpec{spec("shop_web", in("a", ownVolume)), spec("shop_db", in("b", ownVolume))}, ""},
	} {
		req := stackOf("k", c.services...)
		req.DryRun = true
		switch _, err := s.deploy(req); {
		case c.want == "" && err != nil:
			t.Errorf("%s: %v", name, err)
		case c.want != "":
			refused(t, err, connect.CodeInvalidArgument, c.want)
		}
	}
}

func ownVolume(s *warrenv1.ServiceSpec) { s.Task.Container.Mounts[0].Source = "data-{{.Service.Name}}" }
