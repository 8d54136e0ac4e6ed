// Package retention is the control loop that deletes old records: ended tasks that exceed the
// history of their slot, ended tasks whose desired state is remove, revisions that are no
// longer needed, versions of secrets and configs that neither a revision nor the deploy of a stack
// uses, and uploaded values that no deploy uses.
//
// Start with decideSlot and decideRevisions. The loop decides on a slot when one of the slot's
// tasks ends, so the cost does not grow with the size of the history.
//
// Only this loop deletes tasks. It deletes a task that has not ended only if the task should not
// run and was never assigned to a node.
package retention
