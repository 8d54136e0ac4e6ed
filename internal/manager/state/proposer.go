package state

import "context"

// Proposer writes transactions. consensus.Node implements it and documents the results.
type Proposer interface {
	Propose(ctx context.Context, transactions ...*Transaction) ([]error, error)
}

// MaxOperations limits the operations in a transaction. When a decision about one object has
// reached this number, a loop writes the transaction, and makes the remaining decisions after
// that. So the size of a single write to the raft log does not grow with the cluster.
const MaxOperations = 1000
