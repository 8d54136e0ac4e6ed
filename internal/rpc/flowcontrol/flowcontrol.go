package flowcontrol

import "sync"

// Sender counts what was sent. It has no limit until Raise is called. It is safe for concurrent
// use.
type Sender struct {
	mu          sync.Mutex
	limit, sent uint64
	raised      chan struct{} // closed at the next raise; nil if nobody waits
}

// Raise applies a limit that the other side has sent. It ignores 0, which means that a message
// contains no limit.
func (s *Sender) Raise(limit uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.limit = max(s.limit, limit)
	if s.raised != nil {
		close(s.raised)
		s.raised = nil
	}
}

// Take counts n bytes that the caller will send now. If the other side does not accept more yet,
// Take counts nothing and returns a channel. The caller then waits until this channel is closed,
// and tries again. The last message may exceed the limit, so that messages of any size can be sent.
func (s *Sender) Take(n int) (wait <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.limit == 0 || s.sent < s.limit {
		s.sent += uint64(n) //nolint:gosec // a size
		return nil
	}
	if s.raised == nil {
		s.raised = make(chan struct{})
	}
	return s.raised
}

// Receiver computes the limits for the other side. It is not safe for concurrent use.
type Receiver struct{ window, used, limit uint64 }

// NewReceiver returns a Receiver that allows the other side to send `window` bytes before any of
// them are used.
func NewReceiver(window int) *Receiver {
	return &Receiver{window: uint64(window), limit: uint64(window)} //nolint:gosec // a size
}

// Limit returns the current limit.
func (r *Receiver) Limit() uint64 { return r.limit }

// Use counts n received bytes that no longer need to be stored. It returns the next limit for the
// other side, or 0 if the last one is still large enough.
func (r *Receiver) Use(n int) uint64 {
	r.used += uint64(n) //nolint:gosec // a size
	// Each limit costs a message, so wait until a quarter of the window is used.
	if next := r.used + r.window; next-r.limit >= r.window/4 {
		r.limit = next
		return next
	}
	return 0
}
