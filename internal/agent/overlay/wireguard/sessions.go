package wireguard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"github.com/cuemby/warren/internal/times"
)

const (
	// firstSessionWait limits AwaitSession, because all other nodes may be switched off.
	firstSessionWait = time.Second
	// sessionCheck is the time between two checks in AwaitSession. WireGuard does not report handshakes.
	sessionCheck = 100 * time.Millisecond
)

func hasSession(s PeerStatus) bool { return time.Since(s.LastHandshake) < sessionEnds }

// RestartHandshakes starts a handshake with each peer that has never answered, and if `expired` is set,
// with each peer whose session has ended. Call it when this machine's network has returned: the next
// attempt could otherwise be 5 s away.
func (d *Device) RestartHandshakes(ctx context.Context, expired bool) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	have, status, err := d.read(ctx)
	if err != nil {
		return fmt.Errorf("read the WireGuard device %s: %w", d.name, err)
	}
	again := map[wgtypes.Key]bool{}
	for _, s := range status {
		if s.LastHandshake.IsZero() || expired && !hasSession(s) {
			again[s.PublicKey] = true
			delete(d.handshakes, s.PublicKey)
		}
	}
	if len(again) == len(status) {
		d.isolatedUntil = time.Now().Add(firstSessionWait)
	}
	if err := d.addAgain(ctx, have, again); err != nil {
		return fmt.Errorf("restart handshakes of the WireGuard device %s: %w", d.name, err)
	}
	return nil
}

// AwaitSession waits until a device that has just begun its handshakes has a session with some peer, at most
// firstSessionWait. It calls `waiting` before it waits.
func (d *Device) AwaitSession(ctx context.Context, waiting func()) {
	for first := true; d.isolated(ctx); first = false {
		if first {
			waiting()
		}
		if !times.Wait(ctx, sessionCheck) {
			return
		}
	}
}

func (d *Device) isolated(ctx context.Context) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().After(d.isolatedUntil) {
		return false
	}
	_, status, err := d.read(ctx)
	if err == nil && (len(status) == 0 || slices.ContainsFunc(status, hasSession)) {
		d.isolatedUntil = time.Time{}
	}
	return err == nil && !d.isolatedUntil.IsZero()
}
