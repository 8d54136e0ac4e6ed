package stackops_test

import (
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCommitIsRecordedWithItsDeployOnce(t *testing.T) {
	first := &warrenv1.StackFollow{Source: &warrenv1.GitSource{Branch: "main"}}
	s := apitest.ServeSecrets(t, &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}, Follow: first})
	h := &stackops.Handler{Store: s.Store, Write: requests.Writer{Store: s.Store, Proposer: s.Proposer}, Authority: s.CA}
	stored := func() *warrenv1.StackFollow { return s.Store.Snapshot().Stack("shop").GetFollow() }
	deploy := func(id, secret string, fetchedWith *warrenv1.StackFollow) error {
		req := apitest.StackOf(secret, apitest.Spec("shop_web", apitest.WithKey))
		req.AllowWaiting = true
		_, err := h.DeployStack(stackops.WithCommit(t.Context(), &warrenv1.GitCommit{Id: id}, fetchedWith), req)
		return err
	}
	for _, c := range []struct {
		id, secret string
		deploy     uint64
	}{{"a", "one", 1}, {"b", "one", 1}, {"c", "two", 2}} {
		if err := deploy(c.id, c.secret, stored()); err != nil || stored().GetDeployed().GetId() != c.id || stored().GetDeploy() != c.deploy {
			t.Fatalf("commit %s: got %v, %v", c.id, stored(), err)
		}
	}
	if err := deploy("a", "one", first); err == nil || !strings.Contains(err.Error(), "has changed while") {
		t.Errorf("a late deploy of an old commit: got %v", err)
	}
	apitest.Must(s, s.Stacks.RollBackStack, &warrenv1.RollBackStackRequest{Name: "shop"})
	if d := s.Store.Snapshot().StackDeploy("shop", 3); d.GetCommit().GetId() != "a" || stored().GetDeployed().GetId() != "c" {
		t.Errorf("after a rollback: got %v and %v", d.GetCommit(), stored())
	}
}
