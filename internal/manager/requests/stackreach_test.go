package requests_test

import (
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestStackUserCannotChangeWhatOthersOnNetworkReach(t *testing.T) {
	s := ServeSecrets(t)
	deploy := func(internal bool, addresses ...string) error {
		web := Spec("shop_web")
		web.Networks = []*warrenv1.NetworkAttachment{{Network: "shop_back", Addresses: addresses}}
		_, err := s.Deploy(&warrenv1.DeployStackRequest{Name: "shop", AllowWaiting: true, Spec: &warrenv1.StackSpec{
			Services: []*warrenv1.ServiceSpec{web}, Networks: []*warrenv1.NetworkSpec{{Name: "shop_back", Internal: internal}},
		}})
		return err
	}
	s.AsStackUser(StackDeployer)
	for _, internal := range []bool{true, false, true} {
		if err := deploy(internal, "172.20.0.5"); err != nil {
			t.Fatalf("internal %t, without other users of the network: %v", internal, err)
		}
	}
	statetest.Put(t, s.Store, statetest.Replicated("blog_web", 1, InStack("blog"), func(o *warrenv1.Service) {
		o.Spec.Networks = []*warrenv1.NetworkAttachment{{Network: "shop_back"}}
	}))
	Refused(t, deploy(false, "172.20.0.5"), connect.CodePermissionDenied, "others use network shop_back")
	Refused(t, deploy(true, "192.168.1.1"), connect.CodePermissionDenied, "the address 192.168.1.1 on the shared network")
	if err := deploy(true, "172.20.0.5"); err != nil {
		t.Errorf("without a change: %v", err)
	}
}

// shopWith returns a deploy of the stack shop with one program, which is a service or the job of a schedule.
func shopWith(scheduled bool, edits ...func(*warrenv1.ServiceSpec)) *warrenv1.DeployStackRequest {
	program := Spec("shop_web")
	req := StackOf("k", program)
	req.AllowWaiting = true
	for _, edit := range edits {
		edit(program)
	}
	if scheduled {
		AsJob(program)
		program.Name = ""
		req.Spec.Services, req.Spec.Schedules = nil, []*warrenv1.ScheduleSpec{Nightly(func(s *warrenv1.ScheduleSpec) {
			s.Name, s.Action = "shop_nightly", &warrenv1.ScheduleSpec_Job{Job: program}
		})}
	}
	return req
}

// mounting returns a function that gives a program one mount of a volume.
func mounting(volume string, readOnly bool, settings *warrenv1.VolumeMount) func(*warrenv1.ServiceSpec) {
	return func(s *warrenv1.ServiceSpec) {
		s.Task.Container.Mounts = []*warrenv1.Mount{
			{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: volume, Target: "/v", ReadOnly: readOnly, Volume: settings},
		}
	}
}

func TestStackUserCannotWidenUseOfOtherVolume(t *testing.T) {
	blog := func(readOnly bool, subpath string) func(*warrenv1.ServiceSpec) {
		return mounting("blog_data", readOnly, &warrenv1.VolumeMount{Subpath: subpath})
	}
	nfs := func(readOnly bool, o string) func(*warrenv1.ServiceSpec) {
		return mounting("", readOnly, &warrenv1.VolumeMount{Options: map[string]string{"type": "nfs", "device": ":/export", "o": o}})
	}
	for name, c := range map[string]struct {
		granted, wanted func(*warrenv1.ServiceSpec)
		refusal         string
	}{
		"the same":            {blog(true, "a"), blog(true, "a"), ""},
		"another spelling":    {blog(false, "a"), blog(false, "./a/"), ""},
		"read-only":           {blog(false, "a"), blog(true, "a"), ""},
		"a part":              {blog(false, ""), blog(false, "a"), ""},
		"below a read path":   {blog(true, "a"), blog(true, "a/b"), ""},
		"writable":            {blog(true, ""), blog(false, ""), "volume blog_data in a new way (so far: read-only)"},
		"without the subpath": {blog(true, "a"), blog(true, ""), "(so far: read-only in the subpath a)"},
		"a wider subpath":     {blog(false, "a/b"), blog(false, "a"), "(so far: writable in the subpath a/b)"},
		"a longer name":       {blog(true, "a"), blog(true, "ab"), "volume blog_data"},
		"up again":            {blog(true, "a"), blog(true, "a/../b"), "volume blog_data"},
		"a possible link":     {blog(false, "a"), blog(true, "a/up"), "volume blog_data"},
		"other NFS options":   {nfs(false, "addr=10.0.0.1"), nfs(false, "addr=10.0.0.1,soft"), ""},
		"a writable share":    {nfs(true, "addr=10.0.0.1"), nfs(false, "addr=10.0.0.1"), "(so far: read-only)"},
		"a share without ro":  {nfs(false, "addr=10.0.0.1,ro"), nfs(false, "addr=10.0.0.1,ro,rw"), "(so far: read-only)"},
		"another server":      {nfs(true, "addr=10.0.0.1"), nfs(true, "addr=10.0.0.2"), "the files :/export (nfs) of 10.0.0.2"},
	} {
		t.Run(name, func(t *testing.T) {
			for _, scheduled := range []bool{false, true} {
				s := ServeSecrets(t, statetest.Node("n1"))
				Must(s, s.Volumes.CreateVolume, &warrenv1.CreateVolumeRequest{Spec: &warrenv1.VolumeSpec{Name: "blog_data"}})
				Must(s, s.Stacks.DeployStack, shopWith(scheduled, c.granted))
				s.AsStackUser(StackDeployer)
				req := shopWith(scheduled, c.wanted)
				for _, req.DryRun = range []bool{true, false} {
					if _, err := s.Deploy(req); c.refusal != "" {
						Refused(t, err, connect.CodePermissionDenied, c.refusal, "ask an operator")
					} else if err != nil {
						t.Errorf("scheduled %t: %v", scheduled, err)
					}
				}
			}
		})
	}
}

func TestStackUserCannotRollBackToWiderUse(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	for _, readOnly := range []bool{false, true} {
		Must(s, s.Stacks.DeployStack, shopWith(false, mounting("blog_data", readOnly, nil)))
	}
	s.AsStackUser(StackOperator)
	_, err := Call(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	Refused(t, err, connect.CodePermissionDenied, "volume blog_data in a new way")
	_, err = Call(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "shop_web"})
	Refused(t, err, connect.CodePermissionDenied, "volume blog_data in a new way")
}

func TestStackUserCannotReadSecretOfRoute(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	s.CreatedSecret(ASecret, "wildcard", "a private key")
	route := func(s *warrenv1.ServiceSpec) {
		s.Routes = []*warrenv1.Route{{Host: "shop.test", CertificateSecret: "wildcard"}}
	}
	Must(s, s.Stacks.DeployStack, shopWith(false, route))
	s.AsStackUser(StackDeployer)
	Must(s, s.Stacks.DeployStack, shopWith(false, route, WithKey))
	_, err := s.Deploy(shopWith(false, route, Using(&warrenv1.SecretUse{Name: "wildcard"})))
	Refused(t, err, connect.CodePermissionDenied, "secret wildcard in a new way (so far: for routes or backups)")
}

func TestStackUserNeedsOperatorForAliasWithDot(t *testing.T) {
	on := func(network, alias string) func(*warrenv1.ServiceSpec) {
		return func(s *warrenv1.ServiceSpec) {
			s.Networks = []*warrenv1.NetworkAttachment{{Network: network, Aliases: []string{alias}}}
		}
	}
	for _, scheduled := range []bool{false, true} {
		s := ServeSecrets(t, statetest.Node("n1"), Network("proxy"))
		Must(s, s.Stacks.DeployStack, shopWith(scheduled, on("proxy", "shop.example.com")))
		s.AsStackUser(StackDeployer)
		_, err := s.Deploy(shopWith(scheduled, on("proxy", "api.example.com")))
		Refused(t, err, connect.CodePermissionDenied, "the alias api.example.com on the shared network proxy", "ask an operator")
		Must(s, s.Stacks.DeployStack, shopWith(scheduled, on("proxy", "shop.example.com"), WithKey))
		Must(s, s.Stacks.DeployStack, shopWith(scheduled, on("proxy", "api")))
		Must(s, s.Stacks.DeployStack, shopWith(scheduled, on("shop_default", "api.example.com")))

		statetest.Put(t, s.Store, statetest.Replicated("blog_web", 1, func(o *warrenv1.Service) { OnNetworks("shop_default")(o.Spec) }))
		_, err = s.Deploy(shopWith(scheduled, on("shop_default", "pay.example.com")))
		Refused(t, err, connect.CodePermissionDenied, "on the shared network shop_default")
	}
}

// The hostname of such a job would resolve in the other stack, even with a dot.
func TestStackUserCannotMoveJobsToOtherStack(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	Must(s, s.Stacks.DeployStack, shopWith(true))
	s.AsStackUser(StackOperator)
	for _, labels := range []map[string]string{{specs.StackLabel: "blog"}, nil} {
		spec := proto.CloneOf(s.Store.Snapshot().Schedule("shop_nightly").GetSpec())
		spec.GetJob().Labels, spec.GetJob().Task.Container.Hostname = labels, "api.example.com"
		_, err := Call(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: spec})
		Refused(t, err, connect.CodePermissionDenied, "may not use the label "+specs.StackLabel)
	}
}
