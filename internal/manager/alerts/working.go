package alerts

import (
	"time"

	"github.com/cuemby/warren/internal/manager/condition"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// proofTime is how long a service must work until its failure is an outage, and not a part of its first
// start. Some programs listen on their port first, and then end because their database is missing.
const proofTime = 5 * time.Second

// workingSince contains the time at which the loop first saw each service work, by the key of the
// service. The state shows that a task has worked only if it ran for a minute, so a new leader, which
// starts without this memory, misses little.
type workingSince map[string]time.Time

// observe records the condition of a service, and reports whether the service has worked.
func (w workingSince) observe(f *findings, service *warrenv1.Service, c *warrenv1.Condition) (worked bool) {
	key := f.about.GetKey()
	since, seen := w[key]
	worked = seen && f.now.Sub(since) >= proofTime
	switch {
	case w == nil:
	case c.GetState() != condition.Working:
		if !worked {
			delete(w, key)
		}
	case !f.ProvesToWork(service): // also without replicas: the next start is a first start again
		delete(w, key)
	case !seen:
		w[key] = f.now
	}
	return worked
}
