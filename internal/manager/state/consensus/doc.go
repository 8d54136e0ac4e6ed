// Package consensus replicates the state of the cluster with raft.
//
// Start with Node, the raft node of this manager. Open starts raft with the data folder's contents.
// Bootstrap creates a cluster with one manager, and membership.go adds and removes other managers.
// Propose writes transactions. It returns when they are durable and applied, or refused. Proposals
// that arrive while raft is busy are written together as one entry (group commit): a single write
// costs one disk sync, a thousand concurrent writes cost a few.
//
// Code that answers from the state must call VerifyLeader first. Otherwise the answer may be
// outdated, because another manager may already be the leader.
//
// Only this package starts raft. It does not know what the transactions mean; package state does.
package consensus
