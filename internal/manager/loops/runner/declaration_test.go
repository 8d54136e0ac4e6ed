package runner

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestControlLoopUndeclaredWritesRefused(t *testing.T) {
	s := statetest.New(t, statetest.Node("n1"), statetest.Task("t1", "web", 1, "n1")).Snapshot()
	d := Declaration{Outputs: []Output{
		{Table: statev1.Table_TABLE_TASK, Update: []string{"desired"}}, {Table: statev1.Table_TABLE_NODE, Delete: true},
	}}
	for name, c := range map[string]struct {
		decide  func(*state.Transaction)
		refused string
	}{
		"declared update": {func(t *state.Transaction) { state.Update(t, s.Task("t1"), func(*warrenv1.Task) {}) }, ""},
		"declared delete": {func(t *state.Transaction) { t.Delete(s.Node("n1")) }, ""},
		"check":           {func(t *state.Transaction) { t.Check(s.Node("n1")) }, ""},
		"create":          {func(t *state.Transaction) { t.Create(statetest.Task("t2", "web", 2, "")) }, "create task"},
		"delete":          {func(t *state.Transaction) { t.Delete(s.Task("t1")) }, "delete task"},
		"update":          {func(t *state.Transaction) { state.Update(t, s.Node("n1"), func(*warrenv1.Node) {}) }, "update node"},
		"other table":     {func(t *state.Transaction) { t.Create(statetest.Replicated("web", 1)) }, "create service"},
	} {
		transaction := state.New(statetest.Epoch)
		c.decide(transaction)
		var logged bytes.Buffer
		permitted, refused := d.permit([]Proposal{{Key: "k", Transaction: transaction}}, slog.New(slog.NewTextHandler(&logged, nil)))
		if (refused > 0) != (c.refused != "") || len(permitted)+refused != 1 || !strings.Contains(logged.String(), c.refused) {
			t.Errorf("%s: %d refused, %d permitted, logged %q", name, refused, len(permitted), logged.String())
		}
	}
}

func TestControlLoopReceivesOnlyDeclaredInputs(t *testing.T) {
	task, node := state.Change{After: statetest.Task("t1", "web", 1, "n1")}, state.Change{Before: statetest.Node("n1")}
	d := Declaration{Inputs: []statev1.Table{statev1.Table_TABLE_NODE}}
	all := []state.Change{task, node, task}
	if got := d.inputs(all); len(got) != 1 || got[0].Before != node.Before {
		t.Errorf("got %v", got)
	}
	if all[0].After != task.After {
		t.Error("the changes, which other loops share, were modified")
	}
}
