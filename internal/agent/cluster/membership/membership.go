package membership

import (
	"context"
	"crypto/ecdsa"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxManagers limits how many addresses are stored and tried.
const maxManagers = 32

// Record stores the managers' addresses.
type Record interface {
	Managers() []string
	RecordManagers(addrs []string) error
}

// Options configures a Membership.
type Options struct {
	// Dir is the data folder.
	Dir    string
	Record Record
	// Seeds are the configured addresses of managers, HOST:PORT. They are tried after the addresses
	// that a manager has sent.
	Seeds  []string
	Logger *slog.Logger
}

// Membership is this machine's membership in a cluster. A machine is no member before Join and
// after Forget.
type Membership struct {
	Options
	holder *pki.Holder
	turn   chan struct{} // a mutex for changes of the credentials; waiting for it can be canceled
	// directories holds the newest message with the cluster's CAs until Maintain applies these CAs.
	// reopen is a channel that is readable when a new session must replace the current one.
	directories chan *warrenv1.Directory
	reopen      chan struct{}

	addresses sync.Mutex // held while a list of managers replaces the recorded one

	mu      sync.Mutex
	key     *ecdsa.PrivateKey // for joining; a retry uses the same key and so gets the same name
	changed chan struct{}     // closed and replaced when the credentials change
}

// Open reads the credentials from the data folder, if there are any.
func Open(o Options) (*Membership, error) {
	m := &Membership{
		Options: o, holder: pki.NewHolder(nil), turn: make(chan struct{}, 1),
		directories: make(chan *warrenv1.Directory, 1), reopen: make(chan struct{}, 1), changed: make(chan struct{}),
	}
	mine, err := pki.LoadFile(m.path())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return m, nil
	case err != nil:
		return nil, fmt.Errorf("%w: restore the file, or remove it and let this machine join its cluster as a new node", err)
	case mine.Identity().Role != warrenv1.Role_ROLE_AGENT:
		return nil, fmt.Errorf("%s is the certificate of %s %s, not an agent's: give the agent a --data-dir of its own",
			m.path(), pki.RoleName(mine.Identity().Role), mine.Identity().Name)
	}
	m.holder.Set(mine)
	return m, nil
}

func (m *Membership) path() string { return filepath.Join(m.Dir, "identity.pem") }

// Holder returns the holder of the current credentials. The holder is empty while this machine is
// not a member of a cluster.
func (m *Membership) Holder() *pki.Holder { return m.holder }

// NodeID returns this node's id, or an empty string while this machine is no member.
func (m *Membership) NodeID() string {
	if mine := m.holder.Get(); mine != nil {
		return mine.Identity().Name
	}
	return ""
}

// Await waits until this machine is a member of a cluster, and returns its credentials. It returns
// the error of ctx if ctx ends first.
func (m *Membership) Await(ctx context.Context) (*pki.Credentials, error) {
	for {
		changed := m.watch()
		if mine := m.holder.Get(); mine != nil {
			return mine, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// watch returns a channel that is closed at the next change of the credentials.
func (m *Membership) watch() <-chan struct{} {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.changed
}

// set replaces the current credentials. c is nil if the membership has ended.
func (m *Membership) set(c *pki.Credentials) {
	m.holder.Set(c)
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.changed)
	m.changed = make(chan struct{})
}

// lock waits until no other caller changes the credentials. Then only this caller may change them,
// until it calls unlock.
func (m *Membership) lock(ctx context.Context) error {
	select {
	case m.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (m *Membership) unlock() { <-m.turn }

// Addrs returns the managers' addresses: first those that a manager has sent, then the seeds.
func (m *Membership) Addrs() []string { return union(m.Record.Managers(), m.Seeds) }

// ApplyDirectory stores the managers' addresses and the CAs that a manager has sent. The parameter
// `via` is the address at which this manager was reached. ApplyDirectory does not wait until the
// CAs are applied.
func (m *Membership) ApplyDirectory(d *warrenv1.Directory, via string) {
	if len(d.GetManagers()) > 0 {
		m.addresses.Lock()
		m.recordManagers(d.GetManagers(), via)
		m.addresses.Unlock()
	}
	if len(d.GetRoots()) == 0 {
		return
	}
	for {
		select {
		case m.directories <- d:
			return
		case <-m.directories: // discard the older one
		}
	}
}

// recordManagers stores the addresses that a manager has listed, and the address at which this
// manager was reached. That address works, even if the manager has listed another one. The caller
// holds m.addresses.
func (m *Membership) recordManagers(listed []string, via string) {
	addrs := union(listed, []string{via})
	if slices.Equal(addrs, m.Record.Managers()) {
		return
	}
	err := m.updateFormer(listed, via)
	if err := errors.Join(err, m.Record.RecordManagers(addrs)); err != nil {
		m.Logger.Error("cannot store the managers' addresses", "error", err)
	}
}

// ReopenSession returns a channel that is readable when a new session must replace the current one,
// so that the manager sees the new certificate.
func (m *Membership) ReopenSession() <-chan struct{} { return m.reopen }

// Forget ends the membership: it deletes the credentials and the managers' addresses.
func (m *Membership) Forget(ctx context.Context) error {
	if err := m.lock(ctx); err != nil {
		return err
	}
	defer m.unlock()
	if err := os.Remove(m.path()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete the node's credentials: %w", err)
	}
	select {
	case <-m.directories: // not needed any more
	default:
	}
	m.set(nil)
	return errors.Join(m.deleteFormer(), m.Record.RecordManagers(nil))
}

// union returns the addresses of a and then of b, without duplicates and at most maxManagers.
func union(a, b []string) []string {
	var all []string
	for _, addr := range slices.Concat(a, b) {
		if !slices.Contains(all, addr) && len(all) < maxManagers {
			all = append(all, addr)
		}
	}
	return all
}

// newError returns an error for a caller of the unix socket.
func newError(code connect.Code, format string, args ...any) error {
	return rpc.NewError(code, fmt.Errorf(format, args...))
}
