package rules

import (
	"context"
	"errors"
	"fmt"

	"github.com/cuemby/warren/internal/agent/overlay/rules/conntrack"
	"github.com/cuemby/warren/internal/agent/overlay/rules/iptables"
	"github.com/cuemby/warren/internal/agent/overlay/rules/nft"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// version contains the rules for one version of IP. It is not safe for concurrent use: Rules protects it.
type version struct {
	node    traffic.Node     // with addresses of this version
	shared  *iptables.Shared // nil if the machine has no iptables
	backend backend
	cutter  *conntrack.Cutter

	facts *traffic.Facts // nil before the first call of replace
	// restricted is true after a successful call of restrict.
	restricted bool
	stale      bool // the rules may differ from facts: the next call rebuilds them
}

// backend converts the services, tasks and networks in traffic.Facts to packet rules, and writes
// these rules to the kernel.
type backend interface {
	// Replace builds all rules from the facts and activates them in place of the old rules.
	Replace(context.Context, *traffic.Facts) error
	// Apply updates the rules after a change. The facts already contain the change. After an error,
	// Replace must be called.
	Apply(context.Context, *traffic.Facts, traffic.Delta) error
	// ProbeQueue makes Replace write rules that hold connections, or returns why the kernel cannot.
	ProbeQueue() error
	// Intact reports whether the rules still exist as the backend wrote them.
	Intact(context.Context) (bool, error)
	// IsOwnSocket reports whether a netlink notification was caused by this backend. socket is the
	// netlink port of the program that made the change. IsActiveTable reports whether the table
	// with this name is the active one.
	IsOwnSocket(socket uint32) bool
	IsActiveTable(table string) bool
	// Clear removes all rules of this backend, except for those that iptables.Shared.Clear removes.
	Clear(context.Context) error
	Close()
}

// replace replaces all rules. The parameter `all` contains all services and tasks.
func (v *version) replace(ctx context.Context, all traffic.Change, ports []traffic.PeerPort) error {
	next := traffic.NewFacts(v.node)
	next.PeerPorts = ports
	next.Apply(all)
	if err := v.rebuild(ctx, next); err != nil {
		return err
	}
	before := v.facts
	v.facts = next
	v.cutter.Replaced(before, next)
	return nil
}

// rebuild writes all rules again, from the given facts.
func (v *version) rebuild(ctx context.Context, f *traffic.Facts) error {
	err := v.backend.Replace(ctx, f)
	if err == nil {
		// The shared rules are written after the backend's rules, because they accept all packets
		// that the backend's rules do not refuse.
		err = v.shared.Ensure(ctx)
	}
	v.stale = err != nil
	return err
}

// apply updates the rules after a change.
func (v *version) apply(ctx context.Context, change traffic.Change) (rebuilt, err error) {
	if v.facts == nil {
		return nil, errors.New("no rules exist yet: call Replace with all services and tasks first")
	}
	d := v.facts.Apply(change)
	if v.stale {
		err = v.rebuild(ctx, v.facts)
	} else if !d.Empty() {
		rebuilt = v.backend.Apply(ctx, v.facts, d)
		if rebuilt != nil {
			// Perhaps only a part of the change was applied. The facts contain the whole change, so
			// all rules are rebuilt from them.
			err = v.rebuild(ctx, v.facts)
		}
	}
	if err == nil {
		v.cutter.Changed(d)
	}
	return rebuilt, err
}

// restrict makes the machine drop the forwarded packets of this IP version that no rule accepts.
func (v *version) restrict(ctx context.Context) error {
	if v.restricted {
		return nil
	}
	v.shared.Restrict()
	if backend, ok := v.backend.(*nft.Backend); ok && v.shared == nil {
		backend.Restrict()
	}
	if v.facts != nil {
		if err := v.rebuild(ctx, v.facts); err != nil {
			return fmt.Errorf("restrict IP forwarding: %w", err)
		}
	}
	v.restricted = true
	return nil
}

// repair checks the rules and restores missing ones. If spoilt is true, it rebuilds all rules without
// checking them first.
func (v *version) repair(ctx context.Context, spoilt bool) (bool, error) {
	if v.facts == nil {
		return false, nil
	}
	broken := v.stale || spoilt
	if !broken {
		intact, err := v.backend.Intact(ctx)
		if err != nil {
			return false, fmt.Errorf("check packet rules: %w", err)
		}
		broken = !intact
	}
	if broken {
		if err := v.rebuild(ctx, v.facts); err != nil {
			return true, fmt.Errorf("repair packet rules: %w", err)
		}
		// While the rules were missing, the kernel delivered new UDP flows to the machine itself.
		v.cutter.Replaced(nil, v.facts)
		return true, nil
	}
	whole, err := v.shared.Intact(ctx)
	if err != nil {
		return false, fmt.Errorf("check packet rules: %w", err)
	}
	if !whole {
		if err := v.shared.Ensure(ctx); err != nil {
			return true, fmt.Errorf("repair packet rules: %w", err)
		}
	}
	return !whole, nil
}

// remove removes all rules.
func (v *version) remove(ctx context.Context) error {
	v.facts = nil
	return errors.Join(v.backend.Clear(ctx), v.shared.Clear(ctx, false))
}
