package serviceops_test

import (
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestClusterForbidsPrivilegedServices(t *testing.T) {
	s := Serve(t)
	privileged := func(s *warrenv1.ServiceSpec) { s.Task.Container.Privileged = true }
	s.Created("vpn", privileged)
	global := func(s *warrenv1.ServiceSpec) { s.Mode = &warrenv1.ServiceSpec_Global{Global: &warrenv1.GlobalMode{}} }
	s.Created("everywhere", privileged, global)
	cluster := proto.CloneOf(s.Store.Snapshot().Cluster().GetSpec())
	cluster.ForbidPrivileged = true
	Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster})

	const words = "spec.task.container.privileged: this cluster forbids privileged containers"
	_, err := Call(s, s.Services.CreateService, &warrenv1.CreateServiceRequest{Spec: Spec("other", privileged)})
	Refused(t, err, connect.CodeInvalidArgument, words, "--cap-add", "warrenctl cluster update --privileged on")
	_, err = Call(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "vpn", Spec: Spec("vpn", privileged, func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = "nginx:2" })})
	Refused(t, err, connect.CodeInvalidArgument, words)
	_, err = Call(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "vpn", Replicas: 3})
	Refused(t, err, connect.CodeInvalidArgument, words)
	Must(s, s.Services.ScaleService, &warrenv1.ScaleServiceRequest{Ref: "vpn", Replicas: 1})
	// An update that changes nothing must succeed, because each deploy of a stack writes all of its
	// specs again.
	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "everywhere", Spec: Spec("everywhere", privileged, global)})

	Must(s, s.Services.UpdateService, &warrenv1.UpdateServiceRequest{Ref: "vpn", Spec: Spec("vpn")})
	_, err = Call(s, s.Services.RollBackService, &warrenv1.RollBackServiceRequest{Ref: "vpn", Revision: 1})
	Refused(t, err, connect.CodeInvalidArgument, words)

	cluster.ForbidPrivileged = false
	Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster})
	s.Created("other", privileged)
}

func TestDeployStackWithForbiddenPrivilegedService(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	vpn := func(image string) *warrenv1.ServiceSpec {
		return Spec("shop_vpn", WithKey, func(s *warrenv1.ServiceSpec) {
			s.Task.Container.Privileged, s.Task.Container.Image = true, image
			s.Task.HostPorts = []*warrenv1.PortSpec{{Target: 80}}
		})
	}
	if _, err := s.Deploy(StackOf("k1", vpn("vpn:1"))); err != nil {
		t.Fatal(err)
	}
	cluster := proto.CloneOf(s.Store.Snapshot().Cluster().GetSpec())
	cluster.ForbidPrivileged = true
	Must(s, s.Clusters.UpdateCluster, &warrenv1.UpdateClusterRequest{Spec: cluster})

	s.WantDeploy(StackOf("k1", vpn("vpn:1"), Spec("shop_web")), "create service shop_web")
	s.WantDeploy(StackOf("k2", vpn("vpn:1"), Spec("shop_web")), "update secret shop_key", "update service shop_vpn")
	_, err := s.Deploy(StackOf("k2", vpn("vpn:2"), Spec("shop_web")))
	Refused(t, err, connect.CodeInvalidArgument, "this cluster forbids privileged containers")
}
