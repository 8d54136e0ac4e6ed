package alerts

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestGitAlertsAgreeWithCondition(t *testing.T) {
	since := timestamppb.New(statetest.Epoch)
	for delay, follow := range map[time.Duration]*warrenv1.StackFollow{
		0:                {Next: &warrenv1.GitNext{Refusal: "no services", Since: since}},
		10 * time.Minute: {Problem: "no access", ProblemSince: since},
		time.Hour:        {Next: &warrenv1.GitNext{Image: "shop/web:1", Since: since}},
		1000 * time.Hour: {Paused: true, Next: &warrenv1.GitNext{Refusal: "no services", Since: since}},
	} {
		stack := &warrenv1.Stack{Meta: &warrenv1.Meta{Id: "shop"}, Follow: follow}
		store, loop := statetest.New(t, cluster("ops"), stack), New()
		loop.Reset(store.Snapshot())
		for age := time.Duration(0); age < 2*time.Hour; age += time.Minute {
			now := statetest.Epoch.Add(age)
			for _, p := range loop.Decide(store.Snapshot(), now).Proposals {
				statetest.Commit(t, statetest.NewProposer(store), p.Transaction)
			}
			alerts, c := store.Snapshot().Cluster().GetAlerts().GetAlerts(), condition.New(store.Snapshot(), now).OfStack(stack)
			if due := age >= delay; (len(alerts) == 1) != due || (c.GetState() == condition.Degraded) != due {
				t.Fatalf("%v after %v: got %v and %v", follow, age, alerts, c)
			}
		}
	}
}
