package stackops_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Programs for Docker deploy a stack in several requests. They are one deploy, which can be restored.
func TestPartsOfStackAreOneDeploy(t *testing.T) {
	s := ServeSecrets(t, statetest.Node("n1"))
	part := func(spec *warrenv1.StackSpec) *warrenv1.DeployStackRequest {
		return &warrenv1.DeployStackRequest{Name: "shop", Spec: spec, Part: true}
	}
	services := func(names ...string) *warrenv1.StackSpec {
		all := new(warrenv1.StackSpec)
		for _, name := range names {
			all.Services = append(all.Services, Spec(name))
		}
		return all
	}
	s.WantDeploy(part(&warrenv1.StackSpec{Networks: []*warrenv1.NetworkSpec{{Name: "shop_default"}}}), "create network shop_default")
	s.WantDeploy(part(services("shop_web")), "create service shop_web")
	s.WantDeploy(part(services("shop_db")), "create service shop_db", "leave service shop_web")

	snapshot := s.Store.Snapshot()
	if n := snapshot.Stack("shop").GetDeploy(); n != 1 {
		t.Fatalf("three parts are %d deploys", n)
	}
	content := snapshot.StackDeploy("shop", 1).GetSpec()
	if len(content.GetServices()) != 2 || len(content.GetNetworks()) != 1 {
		t.Errorf("the deploy contains %v", content)
	}

	web := Spec("shop_web")
	web.Task.Container.Image = "app:2"
	update := part(&warrenv1.StackSpec{Services: []*warrenv1.ServiceSpec{web}})
	update.Versions = map[string]uint64{"shop_web": 1}
	if _, err := s.Deploy(update); connect.CodeOf(err) != connect.CodeAborted {
		t.Errorf("an update of an older version: %v", err)
	}
	for service := range snapshot.Services() {
		if service.GetSpec().GetName() == "shop_web" {
			update.Versions["shop_web"] = service.GetMeta().GetVersion()
		}
	}
	s.WantDeploy(update, "leave service shop_db", "update service shop_web")

	// A deploy of the whole stack begins a new one.
	s.WantDeploy(&warrenv1.DeployStackRequest{Name: "shop", Spec: services("shop_web")}, "leave service shop_db", "update service shop_web")
	if n := s.Store.Snapshot().Stack("shop").GetDeploy(); n != 2 {
		t.Errorf("the deploy of the file is number %d", n)
	}
}
