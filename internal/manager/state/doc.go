// Package state contains the replicated state of the cluster in memory: tables of protobuf objects.
// Only entries of the raft log change them.
//
// Start with Store. Store.Snapshot returns an immutable view at no cost. Store.Watch returns a view
// and a feed of all later changes, in order, so readers need not poll. FSM is raft's finite state
// machine: it applies transactions to the store, each completely or not at all, and saves and
// restores raft snapshots.
//
// New returns a transaction, which the consensus package proposes. All readers share the objects of
// a snapshot, so clone an object before you change it.
//
// Each kind of object has a file, such as node.go, with its descriptor and its lookups. kind.go
// lists the kinds. To add a kind:
//
//   - add its message to the Object and Table of proto/warren/state/v1/transaction.proto
//   - write its file, and add its descriptor to the list
//   - add the events that its changes cause, in internal/manager/queries/events
//
// The package makes no decisions, reads no clock and uses no random numbers. So every replica and
// every replay of the log has the same result.
package state
