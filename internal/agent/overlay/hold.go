package overlay

import (
	"context"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/listening"
	"github.com/cuemby/warren/internal/agent/overlay/rules/queue"
	"github.com/cuemby/warren/internal/model/dualstack"
)

// holdConnections makes new connections wait for tasks that are about to serve again, until ctx ends.
// The network also works without it.
func (v *Overlay) holdConnections(ctx context.Context, up *network) {
	err := up.rules.Hold(ctx, func() queue.Judge { return v.taskJudge(up.layout.IPv6) })
	if ctx.Err() == nil {
		v.Logger.Warn("new connections do not wait for tasks that restart", "error", err)
	}
}

// taskJudge returns a judge for connections to this node's tasks. It checks each port only once.
func (v *Overlay) taskJudge(ipv6 netip.Prefix) queue.Judge {
	ipv4 := func(addr netip.Addr) netip.Addr {
		if addr.Is4() {
			return addr
		}
		return dualstack.IPv4(ipv6, addr)
	}
	closed := map[netip.AddrPort]bool{}
	return func(c queue.Connection) bool {
		task, admits := v.catalog.HeldTask(ipv4(c.From), ipv4(c.To.Addr()))
		if task == "" || !admits {
			return !admits
		}
		if _, known := closed[c.To]; !known {
			at := listening.Target{Namespace: filepath.Join(v.NamespaceDir, task), Address: c.To.Addr()}
			missing, _ := listening.Missing(at, []listening.Port{{Protocol: listening.TCP, Number: c.To.Port()}})
			closed[c.To] = len(missing) > 0 // after an error, the connection continues
		}
		return closed[c.To]
	}
}

// scheduleGaps makes Run update the rules when the next gap of a service ends. The caller holds rulesMu.
func (v *Overlay) scheduleGaps() {
	if v.gapTimer != nil {
		v.gapTimer.Stop()
	}
	if next := v.catalog.NextChange(); !next.IsZero() {
		v.gapTimer = time.AfterFunc(time.Until(next), v.wakeRun)
	}
}
