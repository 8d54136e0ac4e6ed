package catalog

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withServingTask returns a catalog with the service web, whose only task "old" serves on another node.
func withServingTask() *Catalog {
	c, web := New(), serviceEndpoint("web", "10.224.0.1")
	web.ExpectsTasks = true
	c.Apply(&warrenv1.Endpoints{
		Full: true, Services: []*warrenv1.ServiceFront{web}, Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("old", "web", 9, true)},
	})
	c.All()
	return c
}

func wantHeld(t *testing.T, c *Catalog, want bool) traffic.Change {
	t.Helper()
	change, _, _ := c.Changes()
	if len(change.Services) != 1 || change.Services[0].Held != want || change.Services[0].HeldIPv6 {
		t.Fatalf("got the services %+v, want one with Held %v", change.Services, want)
	}
	return change
}

func TestGapHoldsConnectionsUntilItsEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := withServingTask()
		c.Apply(&warrenv1.Endpoints{RemovedTasks: []string{"old"}})
		wantHeld(t, c, true)
		ends := time.Now().Add(traffic.HoldTime)

		time.Sleep(time.Second)
		c.Attach(ownTask("new", "web"), nil, addr(2))
		c.Attach(ownTask("peer", "web"), nil, addr(3))
		if change := wantHeld(t, c, true); !change.Tasks[0].Held {
			t.Error("the new task is not held")
		}
		if id, admits := c.HeldTask(addr(7), addr(2)); id != "new" || admits {
			t.Errorf("a client before the task serves: got %q, %v", id, admits)
		}
		if _, admits := c.HeldTask(addr(3), addr(2)); !admits {
			t.Error("a task of the same service must wait until the task serves")
		}
		c.Serve("new")
		wantHeld(t, c, true)
		if id, admits := c.HeldTask(addr(7), addr(2)); id != "new" || !admits || !c.NextChange().Equal(ends) {
			t.Errorf("after the task serves: got %q, %v, and the end %v", id, admits, c.NextChange())
		}

		time.Sleep(time.Until(ends))
		change := wantHeld(t, c, false)
		if len(change.Tasks) != 2 || slices.ContainsFunc(change.Tasks, func(t traffic.Task) bool { return t.Held }) || !c.NextChange().IsZero() {
			t.Errorf("after the gap: got the tasks %+v, and the next change %v", change.Tasks, c.NextChange())
		}
	})
}

func TestGapHoldsNothingWithoutExpectedTask(t *testing.T) {
	crashing := taskEndpoint("old", "web", 9, false)
	crashing.Crashing = true
	for name, e := range map[string]*warrenv1.Endpoints{
		"scaled to 0":    {Services: []*warrenv1.ServiceFront{serviceEndpoint("web", "10.224.0.1")}, RemovedTasks: []string{"old"}},
		"keeps crashing": {Tasks: []*warrenv1.TaskEndpoint{crashing}},
		"another serves": {Tasks: []*warrenv1.TaskEndpoint{taskEndpoint("other", "web", 8, true)}, RemovedTasks: []string{"old"}},
	} {
		t.Run(name, func(t *testing.T) {
			c := withServingTask()
			c.Apply(e)
			wantHeld(t, c, false)
		})
	}
}

func TestGapAdmitsConnectionsToDrainingTask(t *testing.T) {
	c := withServingTask()
	c.Attach(ownTask("t", "web"), nil, addr(2))
	c.Serve("t")
	c.Apply(&warrenv1.Endpoints{RemovedTasks: []string{"old"}})
	wantHeld(t, c, false)
	c.Withdraw("t")
	wantHeld(t, c, true)
	if _, admits := c.HeldTask(addr(7), addr(2)); !admits {
		t.Error("a connection that was on its way must wait, although the program may still listen")
	}
	c.Attach(ownTask("t", "web"), nil, addr(2))
	if _, admits := c.HeldTask(addr(7), addr(2)); admits {
		t.Error("the next attempt gets connections before it serves")
	}
}
