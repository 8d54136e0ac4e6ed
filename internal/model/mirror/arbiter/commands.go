package arbiter

import (
	"errors"
	"slices"

	"github.com/cuemby/warren/internal/model/mirror"
)

// The errors of commands.
var (
	ErrRecovering = errors.New("the managers were restored, and the nodes with the copies have not answered yet")
	ErrNotWaiting = errors.New("the volume does not wait for a copy")
	ErrNoCopy     = errors.New("the node has not reported a usable copy")
)

// New returns a new volume. The two nodes must differ. If peer is empty, the volume begins
// degraded. To convert a plain volume on the writer's node, pass the id of the hold on that volume.
func New(id, writer, peer string, size int64, hold string) Volume {
	r := mirror.Record{Volume: id, Version: 1, Epoch: 1, Size: size, Import: hold}
	r.Writer = mirror.Copy{Node: writer, ID: 1}
	if peer != "" {
		// The empty copies begin with a meeting (see Record.Meeting), so that they need no full
		// resync.
		r.Peer, r.Stage, r.Meeting = mirror.Copy{Node: peer, ID: 1}, mirror.Joining, true
	}
	return Volume{Record: r}
}

// Delete tells all nodes to remove their copies. It returns ErrRecovering during a recovery.
func Delete(v Volume) (Volume, error) {
	if !v.Settled() {
		return v, ErrRecovering
	}
	v.Deleted = true
	v.Version++
	return v, nil
}

// Discard is like Delete, for a volume that nodes report but that is missing from the state. v
// contains the newest reported record. The resulting version belongs to a new era, so it also takes
// precedence over the records of unreachable nodes.
func Discard(v Volume) Volume {
	v.Deleted, v.Recovery, v.Version = true, "", nextEra(v.Version)+1
	return v
}

// Loss says which confirmed writes an accepted copy may lack.
type Loss uint8

const (
	// LossUnlikely means that the copy is current. It lacks writes only if its disk had failed
	// unnoticed just before the outage, or if it lost power together with the writer.
	LossUnlikely Loss = iota + 1
	// LossSinceDrop means that the copy lacks all writes since it was last current.
	LossSinceDrop
	// LossUnknown means that the managers were restored, so they do not know when the copy was last
	// current.
	LossUnknown
)

// Accept makes a node's copy the next writer at a user's request. All other copies are discarded.
// Only another call of Accept changes this choice. It fails with ErrNotWaiting or ErrNoCopy.
func Accept(v Volume, w World, node string) (Volume, Loss, error) {
	if state := Explain(v, w).State; state != Waiting && state != Recovering || v.Deleted {
		return v, 0, ErrNotWaiting
	}
	d := decision{Volume: v, world: &w}
	n := w.node(node)
	if !v.Formatted || n.Down || n.Report == nil || !acceptable(n.Report) || !slices.Contains(v.Holders(), node) {
		return v, 0, ErrNoCopy
	}
	v.Next, v.Accepted = node, true
	if v.Recovery != "" {
		v.Recovery, v.Version = "", nextEra(max(v.Version, d.stored(node).Version))
		return v, LossUnknown, nil
	}
	v.Version++
	if v.Current(node) {
		return v, LossUnlikely, nil
	}
	return v, LossSinceDrop, nil
}

// acceptable reports whether a copy has a file system that can be mounted. The target of an
// unfinished resync has a mixture of old and new blocks.
func acceptable(r *mirror.Report) bool {
	return r.Copy != 0 && r.Disk >= mirror.Outdated && r.HasFileSystem && !r.Faulty
}
