package audit

import (
	"sync"
	"time"
)

// maxPerSecond limits how many refused calls are recorded each second. The limit is for all callers
// together, except users and managers. Without this limit, anyone who can connect to the port could
// fill the disk.
const maxPerSecond = 20

// refusalLimit counts the refused calls of tasks, nodes and unknown callers.
type refusalLimit struct {
	mu        sync.Mutex
	second    time.Time
	written   int
	unwritten int
}

// allow reports whether another refused call may be recorded. If so, it also returns how many calls
// were not recorded since the last recorded call.
func (c *refusalLimit) allow(now time.Time) (room bool, unwritten int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.second) >= time.Second {
		c.second, c.written = now, 0
	}
	if c.written == maxPerSecond {
		c.unwritten++
		return false, 0
	}
	c.written++
	unwritten, c.unwritten = c.unwritten, 0
	return true, unwritten
}
