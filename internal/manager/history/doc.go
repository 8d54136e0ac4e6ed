// Package history records what happens in the cluster, and answers questions about the past. It never
// writes to the state, and no decision depends on it.
//
// Start with History.Run, which each manager runs. changes.go, conditions.go and calls.go create entries;
// list.go and figures.go answer calls. docs/design/history.md has the reasons.
package history
