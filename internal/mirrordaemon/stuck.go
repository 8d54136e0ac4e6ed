package mirrordaemon

import (
	"errors"
	"time"

	"github.com/cuemby/warren/internal/model/mirror"
)

var errStuck = errors.New(mirror.Stuck)

// stuck returns an error if the device has been stalled for at least hangTime. DRBD never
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
