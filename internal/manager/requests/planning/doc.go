// Package planning predicts the result of a change before the change is made.
//
// Start with Of. It returns for each slot what an update would do: which tasks stay, which tasks
// are replaced or stopped, and on which nodes the new tasks would run, or why no node fits.
// Rebalance finds the tasks of a service that should move to other nodes.
//
// Of and Rebalance are pure functions of a snapshot. To plan an update, the API passes the snapshot
// that a dry run of the update returns. The package has no rules of its own for slots and nodes: it
// uses those of the replicas loop and of the scheduler. A plan is correct only if nothing else changes in the meantime.
package planning
