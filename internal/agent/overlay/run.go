package overlay

import (
	"context"
	"maps"
	"net"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/port"
)

// The first and the longest pause between attempts to bring the network up. The pause doubles after
// each attempt.
const (
	firstRetry = 500 * time.Millisecond
	maxRetry   = 30 * time.Second
)

// uplinkDelay is the time between a change of links or routes and the check of the uplinks' MTU.
// Changes come in groups: hundreds when a routing daemon starts, several when a link comes up.
const uplinkDelay = time.Second

// managerWait is how long this machine waits for a manager after a boot. After this time, it starts
// the recorded network without a manager. The wait is necessary because the machine may be a copy
// of a node's machine, with the same WireGuard key. If a copy started the network at once, it would
// receive packets that other nodes send to the original. Within managerWait, a reachable manager
// refuses the copy.
const managerWait = 2 * time.Second

func (v *Overlay) wakeRun() { signal(v.wake) }

// Run reconciles the network with its configuration until ctx ends. The network stays up after Run
// has returned.
func (v *Overlay) Run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer v.running.Wait()
	defer cancel()
	v.ports = port.New(v.Logger)
	defer v.ports.Close()
	v.running.Go(func() {
		err := v.links.Watch(ctx, func() {
			v.mu.Lock()
			defer v.mu.Unlock()
			v.due.links = true
			v.wakeRun()
		})
		if err != nil {
			v.Logger.Error("could not watch this machine's network links; changes by other programs are not repaired", "error", err)
		}
	})
	uplinks := make(chan struct{}, 1) // readable if links or routes to other machines have changed
	v.running.Go(func() {
		if err := v.links.WatchUplinks(ctx, func() { signal(uplinks) }); err != nil {
			v.Logger.Error("could not watch the uplinks; a changed MTU is not noticed until peers change", "error", err)
		}
	})
	v.running.Go(func() { v.acks.run(ctx) })
	retry, uplink, boot := newTimer(), newTimer(), newTimer()
	defer retry.stop()
	defer uplink.stop()
	defer boot.stop()
	if _, err := net.InterfaceByName(Device); err == nil {
		v.waiting.Store(false) // the machine has not booted since the last agent process ran
	} else if v.waiting.Load() {
		boot.set(managerWait)
	}
	for wait := firstRetry; ; {
		if err := v.reconcile(ctx); err == nil {
			wait = firstRetry
		} else if ctx.Err() == nil {
			retry.set(wait)
			wait = min(2*wait, maxRetry)
		}
		rotation, greeting := v.keyTimer(), v.handshakeTimer()
		select {
		case <-v.wake:
		case <-v.ports.Changed():
			v.mu.Lock()
			v.due.ports = true
			v.mu.Unlock()
		case <-uplinks:
			if uplink.t == nil {
				uplink.set(uplinkDelay)
			}
		case <-uplink.C:
			uplink.stop()
			v.checkUplinks()
		case r := <-v.removals:
			r.done <- v.remove(r.ctx)
		case <-retry.C:
		case <-boot.C:
			boot.stop()
			v.waiting.Store(false)
		case <-rotation.C:
		case <-greeting.C:
			v.retryHandshakes(ctx)
		case <-ctx.Done():
			rotation.stop()
			greeting.stop()
			v.releaseNetwork()
			return
		}
		rotation.stop()
		greeting.stop()
	}
}

// timer is a timer that is only sometimes set. While it is not set, C is nil, so a select statement
// ignores it.
type timer struct {
	C <-chan time.Time
	t *time.Timer
}

func newTimer() *timer { return &timer{} }

func (a *timer) set(d time.Duration) {
	a.stop()
	a.t = time.NewTimer(d)
	a.C = a.t.C
}

func (a *timer) stop() {
	if a.t != nil {
		a.t.Stop()
	}
	a.C, a.t = nil, nil
}

// reconcile does the work that is due. If it fails, the work stays due.
func (v *Overlay) reconcile(ctx context.Context) (err error) {
	if v.waiting.Load() {
		return nil
	}
	v.mu.Lock()
	now, config := v.due, v.config
	v.due = due{}
	net := v.net
	v.mu.Unlock()
	if config == nil {
		v.acknowledgeWithoutNetwork()
		return nil
	}
	defer func() {
		if err != nil {
			v.mu.Lock()
			v.due.add(now)
			v.mu.Unlock()
		}
	}()
	v.catalog.SetSilent(v.silentNodes())
	// The rules come first, because new connections and stopping tasks wait for them.
	if err := v.reconcileRules(ctx, now.ports); err != nil {
		return err
	}
	if now.handshakes && net != nil && !net.lost() {
		v.restartHandshakes(ctx, net)
	}
	intact := net != nil && !net.lost() && !now.config && !now.links && !v.keyExpired(config)
	if intact && !now.peers {
		return nil
	}
	if !intact || !v.changePeers(ctx, net, config) {
		if err := v.bringUp(ctx, config); err != nil {
			v.reportFailure(ctx, err)
			v.acknowledgeWithoutNetwork()
			v.mu.Lock()
			v.due.links = true // only bringUp can end the failure
			v.mu.Unlock()
			return err
		}
	}
	if now.config || now.peers {
		v.recordConfig()
	}
	return v.reconcileRules(ctx, true)
}

func (v *Overlay) recordConfig() {
	v.mu.Lock()
	config, peers := v.config, slices.Collect(maps.Values(v.peers))
	v.mu.Unlock()
	v.records.saveConfig(config, peers)
}

// reconcileRules reserves published ports and updates the packet rules. The parameter `ports` is
// true if the ports that other programs use may have changed.
func (v *Overlay) reconcileRules(ctx context.Context, ports bool) error {
	if err := v.reservePorts(ports); err != nil {
		v.Logger.Error("could not reserve published ports; retrying", "error", err)
		return err
	}
	if err := v.applyChanges(ctx); err != nil {
		v.Logger.Error("could not change the packet rules; retrying", "error", err)
		return err
	}
	return nil
}
