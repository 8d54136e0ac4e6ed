package dispatch

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestHeldTaskIsSentOnlyToAgentsThatHoldIt(t *testing.T) {
	for _, holds := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			task := statetest.Task("a", "web", 1, "n1", statetest.In(placed), func(t *warrenv1.Task) { t.Held = true })
			r := newFixture(t, append(web(), task)...)
			a := r.dial("n1", func(h *warrenv1.Hello) {
				if holds {
					h.Facts.Features = append(h.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_HELD_TASKS)
				}
			})
			a.welcome()
			if sent := a.assignments().GetTasks(); (len(sent) == 1) != holds {
				t.Fatalf("an agent with the feature %t received %v", holds, sent)
			}
			if holds {
				report := taskReport("a", 1, preparing, time.Now(), "")
				report.Status.Prepared = true
				a.report(report)
				a.expectNothing()
				if !r.store.Snapshot().Task("a").GetStatus().GetPrepared() {
					t.Error("the report was not stored")
				}
			}
			r.edit("a", func(t *warrenv1.Task) { t.Held = false })
			if sent := a.assignments().GetTasks(); len(sent) != 1 || sent[0].GetTask().GetHeld() {
				t.Errorf("got %v after the release", sent)
			}
		})
	}
}
