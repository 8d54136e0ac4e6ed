package dispatch

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nodeWriter writes the updates from sessions to the node objects. It is the only writer of these
// updates and has one proposal in flight at a time, so that the latest update of a node wins.
// Updates that arrive during a proposal are queued for the next proposal.
type nodeWriter struct {
	store    *state.Store
	proposer state.Proposer
	logger   *slog.Logger
	wake     chan struct{}

	mu      sync.Mutex
	pending map[string]*nodeUpdate // by node
}

// nodeUpdate is a queued change of one node.
type nodeUpdate struct {
	// state is unspecified if only `received` changes.
	state warrenv1.NodeState
	// since is the time when the node entered this state. If the state is ready, the time of the
	// write is stored instead.
	since   time.Time
	message string
	// unreachable is true if the node is unknown and the nodes that watch it have confirmed this.
	unreachable bool
	// shuttingDown is true if the node is disconnected, because its machine shuts down.
	shuttingDown bool
	// answering is true if the node is unknown, but still answers a node that watches it.
	answering bool
	addr      string                  // may be empty
	facts     *warrenv1.NodeFacts     // may be nil
	overlay   *warrenv1.OverlayStatus // may be nil
	join      bool                    // create the node if it does not exist
	leave     bool                    // remove the node, as `node rm` does
	// duplicate is a copy of the node's machine that was refused, or nil.
	duplicate *warrenv1.NodeCopy
	received  *warrenv1.ReceivedSecrets // may be nil
	certificate

	done chan struct{} // closed when the update is written, or replaced by a newer update
	err  error         // set if the update could not be written
}

// certificate describes the certificate that the node's agent has used, if known.
type certificate struct {
	issuer  string
	expires time.Time
}

// recordedIn reports whether the node's status already describes this certificate.
func (c certificate) recordedIn(s *warrenv1.NodeStatus) bool {
	return c.expires.IsZero() || (c.issuer == "" || c.issuer == s.GetIssuer()) && c.expires.Equal(s.GetCertificateExpiresAt().AsTime())
}

func (c certificate) applyTo(s *warrenv1.NodeStatus) {
	if !c.expires.IsZero() {
		s.Issuer, s.CertificateExpiresAt = cmp.Or(c.issuer, s.GetIssuer()), timestamppb.New(c.expires)
	}
}

// mergeOlder sets the empty fields of e to the values of an older update that was not written. The
// older update may come from another session: a value that an agent has reported stays valid until
// the agent reports a different value.
func (e *nodeUpdate) mergeOlder(before *nodeUpdate) {
	e.received = specs.MergeReceived(before.received, e.received)
	if e.state == warrenv1.NodeState_NODE_STATE_UNSPECIFIED {
		e.state, e.since, e.message, e.answering = before.state, before.since, before.message, before.answering
	}
	e.unreachable = e.unreachable || before.unreachable && e.state == before.state
	if e.expires.IsZero() {
		e.certificate = before.certificate
	}
	e.leave = e.leave || before.leave
	e.duplicate = cmp.Or(e.duplicate, before.duplicate)
	if e.state != warrenv1.NodeState_NODE_STATE_READY || before.state != warrenv1.NodeState_NODE_STATE_READY {
		return
	}
	e.addr = cmp.Or(e.addr, before.addr)
	e.facts = cmp.Or(e.facts, before.facts)
	e.overlay = cmp.Or(e.overlay, before.overlay)
	e.join = e.join || before.join
}

func nodeUnknown(since time.Time, why string) nodeUpdate {
	return nodeUpdate{state: warrenv1.NodeState_NODE_STATE_UNKNOWN, since: since, message: why}
}

func newNodeWriter(store *state.Store, proposer state.Proposer, logger *slog.Logger) *nodeWriter {
	return &nodeWriter{
		store: store, proposer: proposer, logger: logger,
		wake: make(chan struct{}, 1), pending: map[string]*nodeUpdate{},
	}
}

// queue adds an update. If an update of the same node is already queued, the new update replaces
// it. Fields that are empty in the new update keep the values of the replaced update.
func (w *nodeWriter) queue(node string, e nodeUpdate) *nodeUpdate {
	e.done = make(chan struct{})
	w.mu.Lock()
	defer w.mu.Unlock()
	if before := w.pending[node]; before != nil {
		e.mergeOlder(before)
		close(before.done)
	}
	w.pending[node] = &e
	select {
	case w.wake <- struct{}{}:
	default:
	}
	return &e
}

// queueCertificate queues the new certificate of a ready node, together with its other queued
// changes.
func (w *nodeWriter) queueCertificate(node string, c certificate) {
	w.mu.Lock()
	waiting := w.pending[node]
	if waiting != nil {
		waiting.expires = c.expires
	}
	w.mu.Unlock()
	if waiting == nil {
		w.queue(node, nodeUpdate{state: warrenv1.NodeState_NODE_STATE_READY, certificate: c})
	}
}

// run writes updates until ctx ends or a proposal fails.
func (w *nodeWriter) run(ctx context.Context) error {
	for {
		select {
		case <-w.wake:
		case <-ctx.Done():
			return ctx.Err()
		}
		for {
			updates := w.takePending()
			if len(updates) == 0 {
				break
			}
			if err := w.write(ctx, updates); err != nil {
				return err
			}
		}
	}
}

func (w *nodeWriter) takePending() map[string]*nodeUpdate {
	w.mu.Lock()
	defer w.mu.Unlock()
	taken := w.pending
	w.pending = map[string]*nodeUpdate{}
	return taken
}

// errTasksRemain is the error for the agent of a node that was recently removed and still has
// tasks. A new node would inherit these tasks. Their addresses are from the old node's subnet,
// which another node may have by now.
var errTasksRemain = errors.New("the node was removed from the cluster and its tasks are not marked as lost yet: the machine can join again after that")

// hasTasks reports whether a node has tasks that have not ended.
func hasTasks(s state.Snapshot, node string) bool {
	for t := range s.TasksByNode(node) {
		if !lifecycle.Ended(t.GetStatus().GetState()) {
			return true
		}
	}
	return false
}

// write proposes the updates. If an update conflicts with another write, it is queued again, and
// its transaction is then created again from the new state. If a newer update of the same node is
// already queued, only this newer update stays in the queue, and its empty fields get the values of
// the older one.
func (w *nodeWriter) write(ctx context.Context, updates map[string]*nodeUpdate) error {
	snapshot, now := w.store.Snapshot(), time.Now()
	var nodes []string
	var transactions []*state.Transaction
	for node, e := range updates {
		if e.join && authority.IsRemoved(snapshot.Authority(), node) {
			e.err = authority.ErrRemoved
			close(e.done)
			continue
		}
		if e.join && snapshot.Node(node) == nil && hasTasks(snapshot, node) {
			e.err = errTasksRemain
			close(e.done)
			continue
		}
		if t := decideNode(snapshot, node, e, now); t != nil {
			nodes, transactions = append(nodes, node), append(transactions, t)
		} else {
			close(e.done)
		}
	}
	if len(transactions) == 0 {
		return nil
	}
	results, err := w.proposer.Propose(ctx, transactions...)
	for i, node := range nodes {
		e := updates[node]
		switch {
		case err != nil:
			e.err = err
			close(e.done)
		case results == nil || results[i] == nil:
			close(e.done)
		case errors.Is(results[i], state.ErrMalformed):
			w.logger.Error("failed to store the status of a node, because the change is invalid", "node", node, "error", results[i])
			e.err = results[i]
			close(e.done)
		default:
			w.requeue(node, e)
		}
	}
	return err
}

func (w *nodeWriter) requeue(node string, e *nodeUpdate) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if after := w.pending[node]; after != nil {
		after.mergeOlder(e)
		close(e.done)
		return
	}
	w.pending[node] = e
}

// decideNode returns the transaction that applies an update, or nil if the update changes nothing.
func decideNode(s state.Snapshot, id string, e *nodeUpdate, now time.Time) *state.Transaction {
	transaction := state.New(now)
	node := s.Node(id)
	if node != nil && e.leave {
		transaction.Delete(node)
		authority.Remove(transaction, s, id, now)
		return transaction
	}
	if node == nil {
		if !e.join || e.leave {
			return nil
		}
		forgetCopyAt(transaction, s, e.addr)
		status := &warrenv1.NodeStatus{State: e.state, Since: timestamppb.New(now), Addr: e.addr}
		status.Faults = withFactsFaults(nil, e.facts, now)
		e.applyTo(status)
		created := &warrenv1.Node{
			Meta:   &warrenv1.Meta{Id: id},
			Spec:   &warrenv1.NodeSpec{Availability: warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE},
			Status: status,
			Facts:  e.facts,
		}
		// Without a role, a manager would receive tasks for workers until the roles loop has run.
		created.Manager = placement.RunsManager(s, created)
		transaction.Create(created)
		return transaction
	}
	received := specs.MergeReceived(node.GetStatus().GetReceived(), e.received)
	ready := e.state == warrenv1.NodeState_NODE_STATE_READY
	was := node.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY
	if e.state == warrenv1.NodeState_NODE_STATE_UNSPECIFIED || !ready && !was { // keep the time and reason of an earlier disconnection
		unreachable, answering := node.GetStatus().GetUnreachable(), node.GetStatus().GetAnswering()
		if e.state == warrenv1.NodeState_NODE_STATE_UNKNOWN && node.GetStatus().GetState() == e.state {
			unreachable, answering = unreachable || e.unreachable, answering && e.answering
		}
		if received == node.GetStatus().GetReceived() && unreachable == node.GetStatus().GetUnreachable() && answering == node.GetStatus().GetAnswering() {
			return nil
		}
		state.Update(transaction, node, func(n *warrenv1.Node) {
			if n.Status == nil {
				n.Status = &warrenv1.NodeStatus{}
			}
			n.Status.Received, n.Status.Unreachable, n.Status.Answering = received, unreachable, answering
		})
		return transaction
	}
	faults := withFactsFaults(node.GetStatus().GetFaults(), cmp.Or(e.facts, node.GetFacts()), now)
	if ready && was && equalFaults(faults, node.GetStatus().GetFaults()) &&
		received == node.GetStatus().GetReceived() && copyRecorded(node.GetStatus(), e.duplicate) && (e.addr == "" || e.addr == node.GetStatus().GetAddr()) && e.recordedIn(node.GetStatus()) && (e.facts == nil || proto.Equal(e.facts, node.GetFacts())) &&
		(e.overlay == nil || proto.Equal(e.overlay, node.GetStatus().GetOverlay())) {
		return nil
	}
	state.Update(transaction, node, func(n *warrenv1.Node) {
		if e.facts != nil {
			n.Facts = e.facts
		}
		if n.Status == nil {
			n.Status = &warrenv1.NodeStatus{}
		}
		n.Status.Received = received
		setFaults(n.Status, faults, now)
		if e.addr != "" {
			n.Status.Addr = e.addr
			if e.addr == n.Status.GetCopy().GetAddr() {
				n.Status.Copy = nil // the machine at this address is the node's own machine now, not a copy
			}
		}
		if e.duplicate != nil {
			n.Status.Copy = e.duplicate
		}
		e.applyTo(n.Status)
		if e.overlay != nil {
			n.Status.Overlay = refuseDuplicateKey(s, id, e.overlay)
		} else if o := n.Status.GetOverlay(); ready && !was && o.GetState() == warrenv1.OverlayState_OVERLAY_STATE_FAILED &&
			node.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_DOWN {
			o.State, o.Error = warrenv1.OverlayState_OVERLAY_STATE_UNSPECIFIED, "" // probably from before a reboot; a new report follows
		}
		if ready && was {
			return
		}
		n.Status.ShuttingDown = e.shuttingDown
		since := now
		if !ready {
			since = e.since
		}
		n.Status.State, n.Status.Since, n.Status.Message = e.state, timestamppb.New(since), e.message
		n.Status.AnsweredAt = nil
		n.Status.Unreachable, n.Status.Answering = e.unreachable, e.answering
	})
	return transaction
}

// forgetCopyAt removes the record of a copy at this address, because its machine has joined the
// cluster as a new node.
func forgetCopyAt(transaction *state.Transaction, s state.Snapshot, addr string) {
	for n := range s.Nodes() {
		if addr != "" && n.GetStatus().GetCopy().GetAddr() == addr {
			state.Update(transaction, n, func(n *warrenv1.Node) { n.Status.Copy = nil })
		}
	}
}

// refuseDuplicateKey removes the public key from the overlay status if another node has the same
// key. If two nodes used one key, neither of them could be reached. Nothing shows which of the two
// nodes is malicious, so the node that reported the key first keeps it.
func refuseDuplicateKey(s state.Snapshot, node string, status *warrenv1.OverlayStatus) *warrenv1.OverlayStatus {
	if status.GetPublicKey() == "" {
		return status
	}
	for other := range s.Nodes() {
		if other.GetMeta().GetId() != node && other.GetStatus().GetOverlay().GetPublicKey() == status.GetPublicKey() {
			refused := proto.CloneOf(status)
			refused.PublicKey = ""
			refused.State = warrenv1.OverlayState_OVERLAY_STATE_FAILED
			refused.Error = "its WireGuard key is that of node " + cmp.Or(other.GetFacts().GetHostname(), other.GetMeta().GetId()) + ": was this machine's data folder copied? Create a new key with `warrenctl node rotate-key`"
			return refused
		}
	}
	return status
}
