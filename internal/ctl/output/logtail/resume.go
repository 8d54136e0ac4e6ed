package logtail

import (
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// skew is how much the clocks of nodes may differ. Within this limit, no line is lost when a stream
// is resumed.
const skew = 10 * time.Second

// Resumer records which output of each task has been received, so that a broken stream can be
// resumed.
//
// The lines of one task arrive in order, but several lines can have the same time. So the Resumer
// records the last time and the number of lines with that time.
type Resumer struct {
	began time.Time
	seen  map[origin]*mark
}

// origin identifies the lines that arrive in order: the output of a task, or the access log of a
// service on one node.
type origin struct{ task, node string }

func originOf(l *warrenv1.LogLine) origin { return origin{l.GetTaskId(), l.GetNodeHostname()} }

// mark is the position in the output of one task.
type mark struct {
	last time.Time
	// Several lines can have the same time. count is the number of different lines with the time
	// `last` that were received so far.
	count int
	// again is the number of lines with the time `last` that the current stream has sent. The first
	// `count` of these lines were already received on an earlier stream.
	again int
}

// NewResumer returns a Resumer for a stream that was first requested at the time `now`.
func NewResumer(now time.Time) *Resumer {
	return &Resumer{began: now, seen: map[origin]*mark{}}
}

// Fresh reports whether a line is new, and records it.
func (r *Resumer) Fresh(l *warrenv1.LogLine) bool {
	at := l.GetTime().AsTime()
	from := originOf(l)
	m := r.seen[from]
	if m == nil {
		r.seen[from] = &mark{last: at, count: 1, again: 1}
		return true
	}
	switch {
	case at.Before(m.last):
		return false
	case at.After(m.last):
		m.last, m.count, m.again = at, 1, 1
		return true
	}
	m.again++
	if m.again <= m.count {
		return false
	}
	m.count = m.again
	return true
}

// Again must be called after a stream broke. It returns the selection of lines for the next stream,
// which may repeat lines: use Fresh to recognise them. s is the selection that the user wants.
func (r *Resumer) Again(s *warrenv1.LogSelection) *warrenv1.LogSelection {
	s = proto.CloneOf(s)
	switch {
	case len(r.seen) > 0:
		// For each task, the time of the last received line is known. Start at the earliest of
		// these times: the task whose last line is the oldest may have written more lines since the
		// stream broke.
		var oldest time.Time
		for _, m := range r.seen {
			m.again = 0
			if oldest.IsZero() || m.last.Before(oldest) {
				oldest = m.last
			}
		}
		// Start a little earlier: a task of which no line was received may be on a node whose clock
		// is behind.
		s.Since, s.Tail = timestamppb.New(oldest.Add(-skew)), nil
	case s.Tail != nil:
		// The user wants the last existing lines (--tail) and all new lines, but none was received.
		// So there was probably no output when the first stream began, and all lines since then are
		// new. Request them without --tail, which would limit their number.
		s.Since, s.Tail = timestamppb.New(r.began), nil
	}
	return s
}
