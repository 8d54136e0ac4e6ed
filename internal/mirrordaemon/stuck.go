package mirrordaemon

import (
	"errors"
	"time"
)

var errStuck = errors.New("a request is stuck in DRBD, because of a bug in Linux: reboot this machine")

// stuck returns an error if the device has looked stalled in each observation for hangTime. DRBD never
// completes an empty flush that has ended during a freeze, and no command releases it.
func (v *volume) stuck(o *observation) error {
	switch {
	case !o.device.Stalled:
		v.stalledSince = time.Time{}
	case v.stalledSince.IsZero():
		v.stalledSince = time.Now()
	case time.Since(v.stalledSince) >= hangTime:
		return errStuck
	}
	return nil
}
