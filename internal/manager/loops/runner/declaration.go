package runner

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// Declaration describes the inputs and outputs of a control loop. The driver passes only changes of
// the declared inputs to the loop, and refuses writes that are not among the declared outputs.
type Declaration struct {
	// Name is the loop's name in logs and metrics. The loop's package has the same name.
	Name string
	// Decides describes what the loop decides. The documentation contains this text.
	Decides string
	// Inputs are the tables whose changes the loop observes.
	Inputs []statev1.Table
	// Outputs are the loop's writes, one Output for each table.
	Outputs []Output
}

// Output describes a loop's writes to one table.
type Output struct {
	Table          statev1.Table
	Create, Delete bool
	// Update lists the fields that the loop changes, as paths such as desired or spec.task. The
	// driver checks only that the list is not empty, because a check of every field would slow down
	// the write of 1,000 tasks by up to a sixth. The simulation and the loops' tests check every
	// field (package looptest).
	Update []string
}

// errUndeclared is the error for a write that is not among the loop's outputs.
var errUndeclared = errors.New("the loop has not declared this write")

// permit removes the proposals that contain an undeclared write, and logs each of them as an error.
// It returns the remaining proposals and the number of removed proposals.
func (d *Declaration) permit(proposals []Proposal, logger *slog.Logger) (permitted []Proposal, refused int) {
	permitted = slices.DeleteFunc(proposals, func(p Proposal) bool {
		err := d.check(p.Transaction)
		if err != nil {
			logger.Error("refused a decision of a control loop", "key", p.Key, "error", err)
		}
		return err != nil
	})
	return permitted, len(proposals) - len(permitted)
}

// check returns an error if the transaction contains an operation that is not declared.
func (d *Declaration) check(t *state.Transaction) error {
	for _, op := range t.Message().GetOperations() {
		key, _ := state.Target(op)
		i := slices.IndexFunc(d.Outputs, func(o Output) bool { return o.Table == key.Table })
		var verb string
		var declared bool
		switch op.GetAction().(type) {
		case *statev1.Operation_Check: // a check writes nothing
			continue
		case *statev1.Operation_Create:
			verb, declared = "create", i >= 0 && d.Outputs[i].Create
		case *statev1.Operation_Update:
			verb, declared = "update", i >= 0 && len(d.Outputs[i].Update) > 0
		case *statev1.Operation_Delete:
			verb, declared = "delete", i >= 0 && d.Outputs[i].Delete
		}
		if !declared {
			return fmt.Errorf("%s %s: %w", verb, TableName(key.Table), errUndeclared)
		}
	}
	return nil
}

// inputs returns the changes of the tables that the loop observes. It does not modify the argument
// `changes`.
func (d *Declaration) inputs(changes []state.Change) []state.Change {
	ignored := func(c state.Change) bool {
		return !slices.Contains(d.Inputs, state.KeyOf(cmp.Or(c.After, c.Before)).Table)
	}
	if !slices.ContainsFunc(changes, ignored) {
		return changes
	}
	var observed []state.Change
	for _, c := range changes {
		if !ignored(c) {
			observed = append(observed, c)
		}
	}
	return observed
}

// TableName returns the name of a table for documentation and messages, such as task.
func TableName(t statev1.Table) string {
	return strings.ToLower(strings.TrimPrefix(t.String(), "TABLE_"))
}
