package retention

import (
	"time"

	"github.com/cuemby/warren/internal/manager/state"
)

const nodePrefix = "node/"

func nodeKey(id string) string { return nodePrefix + id }

// decideNode deletes the records of the volume copies on a removed node. The data stays on the
// machine. If the machine joins again, it reports the data, and the managers create new records.
func decideNode(s state.Snapshot, id string, now time.Time) (transaction *state.Transaction, wake time.Time) {
	transaction = state.New(now)
	if s.Node(id) != nil {
		return transaction, wake // the node has joined the cluster again
	}
	for c := range s.VolumeCopiesByNode(id) {
		if transaction.Len() >= state.MaxOperations {
			return transaction, now
		}
		transaction.Delete(c)
	}
	return transaction, wake
}
