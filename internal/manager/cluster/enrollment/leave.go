package enrollment

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/cluster/raftnode"
	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/trust/keyring"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// notifyTimeout limits how long this manager tries to notify the other managers of a change.
const notifyTimeout = 15 * time.Second

// removalRetryWait is how long a manager that leaves waits after an attempt without a result.
const removalRetryWait = 250 * time.Millisecond

// Leave implements api.Local.
func (e *Enrollment) Leave(ctx context.Context, force bool) error {
	e.o.Running.Lock()
	defer e.o.Running.Unlock()
	if initialized, err := e.o.Node.Initialized(); err != nil {
		return err
	} else if !initialized && e.o.Credentials.Get() == nil {
		return refusal.ErrUninitialized
	}
	if err := e.removeSelf(ctx, force); err != nil {
		if !force {
			return err
		}
		e.o.Logger.Warn("the other managers do not know that this manager leaves: remove it with `warrenctl manager rm` on one of them", "error", err)
	}
	if err := e.o.Node.Replace(ctx, e.forget); err != nil {
		return err
	}
	e.o.Logger.Info("left the cluster and removed its data")
	return nil
}

// removeSelf sends the other managers a request to remove this manager, so that the cluster
// continues without it.
func (e *Enrollment) removeSelf(ctx context.Context, force bool) error {
	ctx, cancel := context.WithTimeout(ctx, notifyTimeout)
	defer cancel()
	node, err := e.o.Node.Get()
	if err != nil {
		return err
	}
	if len(node.Servers()) <= 1 {
		switch {
		case force:
			return nil
		case e.joining():
			return refusal.NotPossible("this manager is joining a cluster, where it may be listed already: use --force to cancel the join, and run `warrenctl manager rm` on another manager if `warrenctl manager ls` lists this manager")
		}
		return refusal.NotPossible("this is the last manager: if it leaves, the cluster ends, and its services are forgotten; to do this, use --force")
	}
	if node.Leading() {
		if err := e.o.Membership.CheckRemoval(node, e.o.Identity.ID(), force); err != nil {
			return err
		}
		if err := node.TransferLeadership(ctx); err != nil {
			return fmt.Errorf("hand the leadership over to another manager: %w", err)
		}
	}
	addr, err := e.awaitOtherLeader(ctx, node)
	if err != nil {
		return err
	}
	// If the leader changes meanwhile, any other manager forwards the request to the new leader.
	others := slices.DeleteFunc(e.o.Membership.OtherAddrs(), func(other string) bool { return other == addr })
	return rpc.FromRemote(requestRemoval(ctx, append([]string{addr}, others...), func(ctx context.Context, addr string) error {
		client, closeClient := dial(addr, e.o.Credentials.ClientConfig())
		defer closeClient()
		_, err := client.DeleteManager(ctx, &warrenv1.DeleteManagerRequest{Ref: e.o.Identity.ID(), Force: force})
		return err
	}))
}

// requestRemoval requests the removal of this manager. It sends the request to the managers at
// these addresses, one after the other, until a manager answers that this manager is removed, or
// refuses the removal. A manager that loses the leadership during the removal does not know whether
// the removal took effect. Repeating the request is safe, because removing a removed manager does
// nothing.
func requestRemoval(ctx context.Context, addrs []string, remove func(ctx context.Context, addr string) error) error {
	for attempt := 0; ; attempt++ {
		err := remove(ctx, addrs[attempt%len(addrs)])
		switch code := connect.CodeOf(err); {
		case err == nil:
			return nil
		case attempt > 0 && code == connect.CodeUnauthenticated:
			return nil // an earlier attempt has removed this manager, so that its certificate is invalid
		case code != connect.CodeUnavailable:
			return err
		}
		select {
		case <-time.After(removalRetryWait):
		case <-ctx.Done():
			return err
		}
	}
}

// awaitOtherLeader waits until another manager is the leader, and returns its address.
func (e *Enrollment) awaitOtherLeader(ctx context.Context, node *consensus.Node) (addr string, err error) {
	for {
		changed := node.Changed()
		if id, addr := node.Leader(); id != "" && id != e.o.Identity.ID() && addr != "" {
			return e.o.Membership.AddrOf(id, addr), nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return "", refusal.NotPossible("no other manager is the leader: too few managers are reachable for a majority, or they have removed this manager: " +
				"start the other managers again, or use --force, and run `warrenctl manager rm` on another manager if it still lists this manager")
		}
	}
}

// forget deletes all data of the cluster. Call it only through Node.Replace, which closes the raft
// node first.
func (e *Enrollment) forget() error {
	// Delete the keys first. A manager with a certificate counts as a member, and a member must
	// always have a key, even if it is killed at any moment. Therefore Keys.Delete deletes the
	// certificate, and then the key.
	if err := e.o.Keys.Delete(); err != nil {
		return err
	}
	if err := e.forgetFiles(); err != nil {
		return err
	}
	e.o.Credentials.Set(nil)
	e.o.Authority.Forget()
	return e.o.Identity.Load()
}

// forgetFiles deletes the files of the cluster and of the manager's identity, except the files of
// the key ring.
func (e *Enrollment) forgetFiles() error {
	var failed []error
	for _, name := range []string{joiningFile, witnessFile, raftnode.RemovedFile, dataformat.File} {
		if err := os.Remove(filepath.Join(e.o.DataDir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			failed = append(failed, fmt.Errorf("remove the cluster's data: %w", err))
		}
	}
	e.loadWitness()
	failed = append(failed, historydb.Delete(e.o.DataDir))
	return errors.Join(append(failed, e.o.Identity.Delete(), e.o.Listener.ForgetAdvertised(), consensus.Forget(e.o.DataDir))...)
}

// ForgetLocked deletes all data of a locked manager. It deletes the locked keys last, because the
// manager stays locked while they exist. It fails with keyring.ErrNotLocked.
func (e *Enrollment) ForgetLocked() error {
	e.o.Running.Lock()
	defer e.o.Running.Unlock()
	if e.o.Keys.State() != keyring.Locked {
		return keyring.ErrNotLocked
	}
	if err := e.forgetFiles(); err != nil {
		return err
	}
	if err := e.o.Identity.Load(); err != nil {
		return err
	}
	e.o.Logger.Warn("removing the locked data of the cluster that this manager belonged to")
	return e.o.Keys.Delete()
}

// Recover implements api.Local.
func (e *Enrollment) Recover(ctx context.Context, force bool) error {
	e.o.Running.Lock()
	defer e.o.Running.Unlock()
	node, err := e.o.Node.Get()
	if err != nil {
		return err
	}
	if initialized, err := node.Initialized(); err != nil {
		return err
	} else if !initialized {
		return refusal.ErrUninitialized
	}
	if id, _ := node.Leader(); id != "" && !force {
		return refusal.NotPossible("the cluster has a leader, %s, so nothing needs to be recovered: "+
			"replace a lost manager with `warrenctl machine add --manager --replace`, or remove it with `warrenctl manager rm`", id)
	}
	if e.o.Node.Removed() && !force {
		return refusal.NotPossible("this manager was removed from its cluster, which other managers continue: run `warrenctl cluster leave --manager --force` and join again; with --force, this manager would form a second cluster with the same nodes")
	}
	alone := func(s state.Snapshot) *state.Transaction {
		t := backup.KeepCopies(s)
		authority.RemoveManagers(t, s, e.o.Identity.ID(), time.Now())
		return t
	}
	if err := e.o.Node.Replace(ctx, func() error { return e.o.Node.Recover(alone) }); err != nil {
		return err
	}
	if err := e.awaitLeading(ctx); err != nil {
		return err
	}
	e.o.Logger.Warn("recovered: this manager is now the only manager of its cluster")
	return nil
}
