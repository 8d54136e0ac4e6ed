package rules

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/overlay/rules/conntrack"
	"github.com/cuemby/warren/internal/agent/overlay/rules/iptables"
	"github.com/cuemby/warren/internal/agent/overlay/rules/netfilter"
	"github.com/cuemby/warren/internal/agent/overlay/rules/nft"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// Backend is the name of the packet filter that Warren uses for its rules.
type Backend string

// The values of Backend. Auto selects nftables if the kernel supports all features that the rules
// need, and otherwise iptables.
const (
	Auto     Backend = "auto"
	Nftables Backend = "nftables"
	IPTables Backend = "iptables"
)

// Options configures a node's rules.
type Options struct {
	Backend Backend // Auto if empty
	// Program is the name or path of the iptables program to use; "iptables" if empty. PROGRAM-save
	// and PROGRAM-restore must be installed in the same directory.
	Program string
	// Recheck is the interval at which Watch checks the rules if the kernel does not report
	// changes, as with iptables-legacy; 30 s if zero.
	Recheck time.Duration
	// Foreign, if set, is called by Watch when another program has changed its own packet rules,
	// and the kernel has reported this change. Foreign must not block.
	Foreign func()
	Logger  *slog.Logger
}

// Rules manages the packet rules of one node, in the network namespace of the thread that called
// Open.
//
// Tasks can connect to each other only if they share a network. Two nodes check this:
//
//   - The node where a connection starts refuses packets from its tasks to all addresses of the
//     node range, unless the destination is a known task that shares a network with the source.
//   - The node where a packet arrives refuses the packet if its source is a known task that shares
//     no network with the destination. It accepts packets from unknown sources: the other node has
//     already checked them, and the first packet may arrive before this node is informed of the
//     source.
//
// Published ports are open to everyone, except to internal tasks: see traffic.Task.Internal.
//
// A task is known when the call of Apply that added the task has returned. So add a task, and the
// tasks with which it shares a network, before it starts.
//
// Rules is safe for concurrent use.
type Rules struct {
	log     *slog.Logger
	recheck time.Duration
	foreign func()
	node    traffic.Node
	ns      netfilter.Namespace
	kind    Backend
	changed chan struct{} // readable if the rules have changed: see Hold

	mu   sync.Mutex // protects the rules of both IP versions
	ipv4 *version
	ipv6 *version // nil if there are no rules for IPv6
	// noIPv6 is the reason why there are no rules for IPv6.
	noIPv6 error
	other  backend // the unused backend, until its old rules are removed
	// clearedIPv6 is true when the rules for IPv6 that an earlier process may have created are removed.
	clearedIPv6 bool
}

// Open checks what the kernel supports and chooses a backend. It does not change any rules: the
// rules of an earlier process continue to apply until Replace is called.
func Open(ctx context.Context, node traffic.Node, options Options) (*Rules, error) {
	if err := node.Validate(); err != nil {
		return nil, fmt.Errorf("open the packet rules of the overlay: %w", err)
	}
	ns, err := netfilter.CurrentNamespace()
	if err != nil {
		return nil, err
	}
	r := &Rules{log: options.Logger, recheck: options.Recheck, foreign: options.Foreign, node: node, ns: ns, changed: make(chan struct{}, 1)}
	if r.foreign == nil {
		r.foreign = func() {}
	}
	if r.log == nil {
		r.log = slog.New(slog.DiscardHandler)
	}
	if r.recheck <= 0 {
		r.recheck = 30 * time.Second
	}
	r.ipv4 = &version{node: node.ForIPv4()}
	if err := r.choose(ctx, options); err != nil {
		return nil, errors.Join(err, ns.Close())
	}
	r.ipv6, r.noIPv6 = r.openIPv6(ctx)
	turn := new(sync.Mutex)
	for _, v := range r.versions() {
		v.cutter = conntrack.Start(v.node, ns, r.log, turn, r.queryFacts(v))
		if err := v.backend.ProbeQueue(); err != nil {
			r.log.InfoContext(ctx, "new connections do not wait for tasks that restart", "error", err)
		}
	}
	r.log.InfoContext(ctx, "packet rules opened", "backend", string(r.kind), "iptables", r.ipv4.shared.Describe(), "ipv6", r.ipv6 != nil)
	return r, nil
}

func (r *Rules) choose(ctx context.Context, options Options) error {
	program := options.Program
	if program == "" {
		program = "iptables"
	}
	var noTables error
	v := r.ipv4
	v.shared, noTables = iptables.Open(ctx, v.node, r.ns, program)
	switch options.Backend {
	case Auto, Nftables, "":
		nftables, err := r.probe(ctx, v)
		if err == nil {
			r.kind, v.backend = Nftables, nftables
			return nil
		}
		if options.Backend == Nftables {
			return fmt.Errorf("use nftables for the packet rules: %w; choose the backend iptables on this kernel", err)
		}
		r.log.InfoContext(ctx, "cannot use nftables; trying iptables", "error", err)
	case IPTables:
		r.other = nft.New(v.node, r.ns)
	default:
		return fmt.Errorf("unknown backend %q for the packet rules: choose auto, nftables or iptables", options.Backend)
	}
	if noTables != nil {
		return fmt.Errorf("use iptables for the packet rules: %w; install the package iptables", noTables)
	}
	r.kind, v.backend = IPTables, iptables.NewBackend(v.shared)
	return nil
}

// probe returns the nftables backend for one IP version, or an error if the kernel does not support it.
// It changes the node if the kernel only lacks what packets of clients need.
func (r *Rules) probe(ctx context.Context, v *version) (*nft.Backend, error) {
	backend := nft.New(v.node, r.ns)
	err := backend.Probe()
	if err != nil && v.node.Clients != "" {
		backend.Close()
		v.node.Clients = ""
		backend = nft.New(v.node, r.ns)
		if err = backend.Probe(); err == nil {
			r.log.InfoContext(ctx, "tasks on other nodes see this node's address instead of the client's: the kernel's nftables lacks a feature")
		}
	}
	if err != nil {
		backend.Close()
		return nil, err
	}
	return backend, nil
}

// Backend returns the backend that Open has chosen.
func (r *Rules) Backend() Backend { return r.kind }

// KeepsClients reports whether the rules let tasks on other nodes see the addresses of clients.
func (r *Rules) KeepsClients() bool { return r.kind == Nftables && r.ipv4.node.Clients != "" }

// Replace replaces all current rules by the rules for a complete set of services and tasks.
// Established connections continue, with two exceptions: UDP flows to a removed endpoint, and all
// connections of removed tasks. These are deleted within about 20 ms, or 40 ms if there are rules for
// IPv6 too; Settle waits until they are deleted.
func (r *Rules) Replace(ctx context.Context, set traffic.Set) error {
	all := traffic.Change{Services: set.Services, Tasks: set.Tasks}
	if err := all.Validate(r.node); err != nil {
		return fmt.Errorf("replace packet rules: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.wakeQueue()
	err := r.ipv4.replace(ctx, all.ForIPv4(), set.PeerPorts)
	if r.ipv6 != nil {
		err = errors.Join(err, r.ipv6.replace(ctx, all.ForIPv6(r.node.IPv6), nil))
	}
	if err != nil {
		return fmt.Errorf("replace packet rules: %w", err)
	}
	r.clearOther(ctx)
	return nil
}

// clearOther removes the rules that an earlier process may have created with the other backend. If
// this fails, the current rules still work, and the next Replace tries again.
func (r *Rules) clearOther(ctx context.Context) {
	err := r.clearIPv6(ctx, true)
	if r.kind == Nftables {
		err = errors.Join(err, r.ipv4.shared.Clear(ctx, true))
	} else if r.other != nil {
		if err = errors.Join(err, r.other.Clear(ctx)); err == nil {
			r.other.Close()
			r.other = nil
		}
	}
	if err != nil {
		r.log.DebugContext(ctx, "cannot clear the other backend", "error", err)
	}
}

// Apply updates the rules after a change of services and tasks. When Apply returns, new connections
// follow the new rules. Connections that can no longer continue are deleted as after Replace. If
// Apply returns an error, the change is not lost: the next successful call of Apply or Repair
// applies it too.
func (r *Rules) Apply(ctx context.Context, change traffic.Change) error {
	if err := change.Validate(r.node); err != nil {
		return fmt.Errorf("change packet rules: %w", err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	defer r.wakeQueue()
	err := r.applyTo(ctx, r.ipv4, change.ForIPv4())
	if r.ipv6 != nil {
		err = errors.Join(err, r.applyTo(ctx, r.ipv6, change.ForIPv6(r.node.IPv6)))
	}
	if err != nil {
		return fmt.Errorf("change packet rules: %w", err)
	}
	return nil
}

func (r *Rules) applyTo(ctx context.Context, v *version, change traffic.Change) error {
	failed, err := v.apply(ctx, change)
	if failed != nil {
		r.log.WarnContext(ctx, "could not change the packet rules, so all were rebuilt", "error", failed)
	}
	return err
}

// versions returns the rules for all IP versions of this node.
func (r *Rules) versions() []*version {
	if r.ipv6 == nil {
		return []*version{r.ipv4}
	}
	return []*version{r.ipv4, r.ipv6}
}

// queryFacts returns a function that calls its parameter `ask` with the current facts of an IP version,
// and returns the result of ask. The facts do not change during the call. If there are no facts, before
// the first Replace and after Remove, the function returns false.
func (r *Rules) queryFacts(v *version) conntrack.QueryFacts {
	return func(ask func(*traffic.Facts) bool) bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return v.facts != nil && ask(v.facts)
	}
}

// Settle waits until all stale connections are deleted: those that can no longer continue after the
// earlier calls of Replace and Apply.
func (r *Rules) Settle(ctx context.Context) error {
	var err error
	for _, v := range r.versions() {
		err = errors.Join(err, v.cutter.Settle(ctx))
	}
	return err
}

// RestrictForwarding makes the machine drop forwarded IPv4 packets, except for packets of the overlay
// and packets that a rule of another program accepts. Call it if Warren enables IP forwarding.
// Otherwise, a machine in two networks would become a router between them. If Replace was already
// called, the restriction applies at once. If not, the first call of Replace applies it.
func (r *Rules) RestrictForwarding(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ipv4.restrict(ctx)
}

// ForwardsForOthers reports whether another program, such as Docker, has rules that accept
// forwarded packets of its links, and therefore needs IP forwarding. In this case, Remove keeps the
// restriction of RestrictForwarding.
func (r *Rules) ForwardsForOthers(ctx context.Context) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ipv4.shared.AcceptsOthers(ctx)
}

// Repair checks the rules and restores missing ones. It reports whether any rules were missing.
func (r *Rules) Repair(ctx context.Context) (bool, error) { return r.repair(ctx, table{}) }

// repair does the same as Repair. The parameter `spoilt` is a table that another program has changed, or
// the zero table. If this is an active table, repair rebuilds its rules without checking them first.
func (r *Rules) repair(ctx context.Context, spoilt table) (bool, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	missing, err := r.ipv4.repair(ctx, r.isActive(spoilt) && spoilt.family == unix.NFPROTO_IPV4)
	if r.ipv6 != nil {
		some, failed := r.ipv6.repair(ctx, r.isActive(spoilt) && spoilt.family == unix.NFPROTO_IPV6)
		missing, err = missing || some, errors.Join(err, failed)
	}
	return missing, err
}

// Remove removes all of Warren's rules. This includes the chain with the operator's own rules, and
// the built-in chains that exist only because of Warren's rules.
func (r *Rules) Remove(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	err := r.clearIPv6(ctx, false)
	if r.other != nil {
		err = errors.Join(err, r.other.Clear(ctx))
	}
	for _, v := range r.versions() {
		err = errors.Join(err, v.remove(ctx))
	}
	if err != nil {
		return fmt.Errorf("remove packet rules: %w", err)
	}
	return nil
}

// Close releases all resources. The rules continue to apply.
func (r *Rules) Close() error {
	for _, v := range r.versions() {
		v.cutter.Close()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, v := range r.versions() {
		v.facts = nil
		v.backend.Close()
	}
	if r.other != nil {
		r.other.Close()
	}
	return r.ns.Close()
}
