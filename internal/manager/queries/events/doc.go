// Package events describes what happens in the cluster, for people and scripts.
//
// Start with From, a pure function that returns the events of one change of the state. Then read
// Log, which follows the state's change feed and keeps the last 10,000 events in memory. A Log
// serves any number of readers, and each reads at its own speed.
//
// Events are derived from the state and never written to it, and nothing depends on them. After a
// restart, a manager has only the events of the changes that its raft log still contains. Log.Since
// returns the start of the period for which all events are available.
package events
