package dispatch

import (
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The managers record which secrets a node has received, so that `node revoke` can name those that
// a thief has. They do not wait until the record is written: if this manager fails before, the
// agent connects to the next leader, which sends the secrets of the node's tasks again.

// queueReceived queues a record of what a node has received, unless the state contains it.
func (w *nodeWriter) queueReceived(s state.Snapshot, node string, received *warrenv1.ReceivedSecrets) {
	if was := s.Node(node).GetStatus().GetReceived(); specs.MergeReceived(was, received) == was {
		return
	}
	w.mu.Lock()
	waiting := w.pending[node]
	if waiting != nil {
		waiting.received = specs.MergeReceived(waiting.received, received)
	}
	w.mu.Unlock()
	if waiting == nil {
		w.queue(node, nodeUpdate{received: received})
	}
}

// receivedValues returns what to record when a node receives the values.
func receivedValues(values []*warrenv1.SecretValue) (all *warrenv1.ReceivedSecrets) {
	for _, v := range values {
		all = specs.MergeReceived(all, specs.ReceivedSecret(v.GetId(), v.GetVersion()))
	}
	return all
}

// receivedWebKeys returns what to record when a node receives the private keys of routes.
func receivedWebKeys(s state.Snapshot) *warrenv1.ReceivedSecrets {
	return &warrenv1.ReceivedSecrets{WebKeys: new(s.Cluster().GetWebKeys().GetGeneration())}
}
