package watch

import "time"

const (
	// interval is the time between two requests to a node that answers.
	interval = 100 * time.Millisecond
	// hurriedInterval is the time between two requests if a node has not answered for hurryAfter. It
	// is shorter, so that enough requests are lost before the node counts as silent.
	hurriedInterval = 50 * time.Millisecond
	hurryAfter      = 200 * time.Millisecond
	// slowInterval is the time between two requests to a node that has never answered, or has not
	// answered for slowAfter.
	slowInterval = time.Second
	slowAfter    = 10 * time.Second

	// A node is silent if it has not answered for silentAfter, and at least minRequests requests in
	// that time. If each packet is lost with a probability of 20 %, a request fails with 36 %. So ten
	// requests in a row fail with a probability of 0.004 %.
	silentAfter = 700 * time.Millisecond
	minRequests = 10

	// A node is unanswered after a much longer silence, which a restart of WireGuard or a new key does
	// not cause: WireGuard repeats a handshake after 5 s. A node that has never answered gets more
	// time, because it may not know this node yet.
	unansweredAfter      = 8 * time.Second
	firstUnansweredAfter = 30 * time.Second
)

// window is what this node knows about a node that it watches. The zero value describes a node that
// has not answered yet.
type window struct {
	answered bool // the node has answered at least once
	// silence is how long the node has not answered. It does not include the time in which this node
	// was paused itself, because answers may have been lost then.
	silence  time.Duration
	requests int           // how many requests were sent since the last answer
	pause    time.Duration // how long ago the last request was sent
	silent   bool
	// waited is like `silence`, but also correct if requests are rare.
	waited time.Duration
}

// answer records that the node has answered.
func (w *window) answer() { *w = window{answered: true, pause: w.pause} }

// advance records that time has passed, and reports whether a request is due. The caller must have
// recorded all answers that have arrived.
func (w *window) advance(elapsed time.Duration) (due bool) {
	w.pause += elapsed
	if w.requests > 0 {
		// If much more time has passed than planned, this node was paused.
		w.silence += min(elapsed, interval)
		w.waited += min(elapsed, max(w.next(), interval))
	}
	w.silent = w.answered && w.silence >= silentAfter && w.requests >= minRequests
	return w.pause >= w.next()-hurriedInterval/2 // timers are not exact
}

// sent records that a request was sent. If it could not be sent, the silence is no fault of the
// other node.
func (w *window) sent() { w.requests, w.pause = w.requests+1, 0 }

// next returns the time between the last request and the next one.
func (w *window) next() time.Duration {
	switch {
	case !w.answered, w.silence >= slowAfter:
		return slowInterval
	case w.silence >= hurryAfter:
		return hurriedInterval
	}
	return interval
}

// unanswered reports whether the node has not answered for so long that the overlay may be broken.
func (w *window) unanswered() bool {
	return w.answered && w.waited >= unansweredAfter || w.waited >= firstUnansweredAfter
}
