package iptables

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/cuemby/warren/internal/agent/overlay/rules/netfilter"
	"github.com/cuemby/warren/internal/agent/overlay/rules/queue"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// Backend applies traffic facts with iptables, for kernels without nftables. It writes only the
// chains that have changed. But iptables always replaces a whole table, which takes about 100 ms at
// 5,000 services. Backend is not safe for concurrent use.
type Backend struct {
	shared *Shared
	rules  ruleset // the rules that were last written
	// bridged is true if the rules were written for a machine on which the kernel applies them also
	// to packets that stay on a bridge (FiltersBridgedPackets).
	bridged bool
	queues  bool // see ProbeQueue
}

// holdChain sends new TCP connections to package queue, with holdRule.
const holdChain = "WARREN-HOLD"

var holdRule = []string{"-p", "tcp", "--syn", "-j", "NFQUEUE", "--queue-num", strconv.Itoa(queue.Number), "--queue-bypass"}

// ProbeQueue returns an error if the kernel cannot queue packets. Otherwise, the next Replace writes
// rules that hold connections.
func (b *Backend) ProbeQueue() error {
	// In the node's namespace, the rule would create a table that must not stay.
	scratch, err := netfilter.NewNamespace()
	if err != nil {
		return err
	}
	err = scratch.Run(func() error { return b.shared.tables.Append("filter", "OUTPUT", holdRule...) })
	b.queues = err == nil
	return errors.Join(err, scratch.Close())
}

// NewBackend returns a Backend that works together with the given Shared. From now on, this Shared
// also maintains the jumps from the built-in chains to the Backend's chains.
func NewBackend(shared *Shared) *Backend {
	shared.hasBackend = true
	return &Backend{shared: shared}
}

// Replace writes all chains from the facts, and removes the chains of Warren that are no longer
// needed. Call Shared.Ensure afterwards to create the jumps to the chains.
func (b *Backend) Replace(ctx context.Context, f *traffic.Facts) error {
	bridged := b.shared.ns.FiltersBridgedPackets(byte(b.shared.family))
	wants := render(f, bridged, b.queues)
	var input bytes.Buffer
	err := b.shared.ns.Run(func() error {
		if err := b.shared.ensureChain(UserChain); err != nil {
			return err
		}
		for _, table := range tableOrder {
			stands, err := b.shared.tableExists(table)
			if err != nil {
				return err
			}
			var gone []string
			if stands {
				if gone, err = b.shared.ourChains(table); err != nil {
					return err
				}
			}
			gone = slices.DeleteFunc(gone, func(name string) bool {
				_, stays := wants[table][name]
				return stays || name == UserChain
			})
			input.Write(wants.restoreInput(table, gone))
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := b.shared.restore(ctx, input.Bytes()); err != nil {
		return err
	}
	b.rules, b.bridged = wants, bridged
	return nil
}

// Apply computes all chains from the facts and writes those that have changed. After an error the
// state of the chains is unknown: call Replace.
func (b *Backend) Apply(ctx context.Context, f *traffic.Facts, _ traffic.Delta) error {
	wants := render(f, b.bridged, b.queues)
	if input := b.rules.changesTo(wants); len(input) > 0 {
		if err := b.shared.restore(ctx, input); err != nil {
			return err
		}
	}
	b.rules = wants
	return nil
}

// Intact reports whether every chain exists with the expected number of rules. It does not detect a
// rule that another program has replaced with a different one.
func (b *Backend) Intact(ctx context.Context) (bool, error) {
	if b.shared.ns.FiltersBridgedPackets(byte(b.shared.family)) != b.bridged {
		return false, nil
	}
	for _, table := range tableOrder {
		counts, err := b.shared.count(ctx, table)
		if err != nil {
			return false, err
		}
		delete(counts, UserChain)
		if len(counts) != len(b.rules[table]) {
			return false, nil
		}
		for name, rules := range b.rules[table] {
			if n, stands := counts[name]; !stands || n != len(rules) {
				return false, nil
			}
		}
	}
	return true, nil
}

// IsOwnSocket always returns false. The backend changes rules only with programs that Shared
// starts, and Shared.IsOwnSocket recognizes the notifications about these changes.
func (b *Backend) IsOwnSocket(uint32) bool { return false }

// IsActiveTable always returns false. Only the nftables backend has tables of its own, of which one
// is active at a time. The tables of iptables are shared with other programs.
func (b *Backend) IsActiveTable(string) bool { return false }

// Clear does nothing: Shared.Clear also removes the backend's chains.
func (b *Backend) Clear(context.Context) error { return nil }

// Close does nothing: the backend holds no resources.
func (b *Backend) Close() {}
