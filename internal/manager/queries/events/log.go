package events

import (
	"context"
	"errors"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// capacity is the number of events that a Log keeps. On an ordinary cluster, these are the events
// of several hours, and they need a few megabytes.
const capacity = 10_000

// ErrOverrun is returned to a reader that was too slow: the log dropped events before the reader
// had read them.
var ErrOverrun = errors.New("events came faster than they were read, and some were dropped")

// Log keeps the newest events. It is safe for concurrent use.
type Log struct {
	mu   sync.Mutex
	ring []entry       // event number n is at n % capacity
	next uint64        // the number of the next event
	more chan struct{} // closed when the next event is added
	gap  time.Time     // all events since this time are known; zero if all events are
	lost time.Time     // the time of the event that was dropped last
}

// entry is an event without its details, which most readers must not receive.
type entry struct {
	*warrenv1.Event
	details *warrenv1.EventDetails
	stack   string // of the event's object at that time; empty if it belonged to none
}

// NewLog returns a log without events.
func NewLog() *Log { return &Log{more: make(chan struct{})} }

// Run adds the events of all changes in the feed until ctx ends, and then returns ctx's error. It
// reads the commits one by one, so that the cause of an event is found in the state at the time of
// the event. This matters when a manager replays its raft log after a start.
func (l *Log) Run(ctx context.Context, feed *state.Feed) error {
	for {
		batch, err := feed.Step(ctx)
		if err != nil {
			return err
		}
		now := time.Now()
		if batch.Reset && batch.Snapshot.Cluster() != nil {
			l.skip(now)
		}
		var entries []entry
		for _, c := range batch.Changes {
			for _, e := range withDetails(batch.Snapshot, c, From(batch.Snapshot, c, now)) {
				entries = append(entries, entry{e, e.GetDetails(), l.stackOf(batch.Snapshot, c, e)})
			}
		}
		l.add(entries)
	}
}

// Append adds events, oldest first. The log keeps the events, so the caller must not use them
// afterwards. Only callers who see the whole cluster receive them.
func (l *Log) Append(events ...*warrenv1.Event) {
	entries := make([]entry, 0, len(events))
	for _, e := range events {
		entries = append(entries, entry{Event: e, details: e.GetDetails()})
	}
	l.add(entries)
}

func (l *Log) add(events []entry) {
	if len(events) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if first := events[0].GetTime().AsTime(); first.Before(l.gap) {
		l.gap = first // events that are replayed after a start are older than the start
	}
	for _, added := range events {
		added.Details = nil
		if len(l.ring) < capacity {
			l.ring = append(l.ring, added)
		} else {
			l.lost = l.timeOf(l.next - capacity)
			l.ring[l.next%capacity] = added
		}
		l.next++
	}
	close(l.more)
	l.more = make(chan struct{})
}

// skip records that a snapshot has replaced the state at the time `now`. The log has no events of
// the changes that the snapshot contains.
func (l *Log) skip(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.gap = now
}

// Since returns the start of the period for which all events are known. It returns the zero time if
// the log has all events since the cluster was created.
func (l *Log) Since() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	since := l.gap
	if l.next > capacity {
		if oldest := l.timeOf(l.first()); oldest.After(since) {
			since = oldest
		}
	}
	return since
}

// first returns the number of the oldest event for new readers. The events of one commit have the same
// time. If some of them were dropped, the others are skipped too, because the history is read by time,
// and can only return all of them or none.
func (l *Log) first() uint64 {
	oldest := l.next - uint64(len(l.ring))
	for n := oldest; n < l.next; n++ {
		if !l.timeOf(n).Equal(l.lost) {
			return n
		}
	}
	return oldest
}

func (l *Log) timeOf(n uint64) time.Time { return l.ring[n%capacity].GetTime().AsTime() }

// Reader returns a reader of all future events. If `since` is not zero, the reader first returns
// the kept events from that time on.
func (l *Log) Reader(since time.Time) *Reader {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := &Reader{log: l, next: l.next}
	if since.IsZero() {
		return r
	}
	for oldest := l.first(); r.next > oldest; r.next-- {
		if l.timeOf(r.next - 1).Before(since) {
			break
		}
	}
	return r
}

// Remembered returns the events that the log keeps, oldest first.
func (l *Log) Remembered() []*warrenv1.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make([]*warrenv1.Event, 0, len(l.ring))
	for n := l.next - uint64(len(l.ring)); n < l.next; n++ {
		all = append(all, l.ring[n%capacity].Event)
	}
	return all
}

// Reader is one reader's position in a Log. Only one goroutine may use it at a time. It need not be
// closed.
type Reader struct {
	// Details makes Take return the events with their details.
	Details bool
	// Scope makes Take skip the events about objects outside it.
	Scope scope.Scope
	// Created contains when the stacks in Scope were created. Take skips the events of earlier stacks with
	// the same names, except for pushed images, which stay.
	Created map[string]time.Time

	log  *Log
	next uint64
}

// Take returns at most `limit` events that the reader has not read yet. It does not wait. It
// returns ErrOverrun if events were dropped before they were read. The next call then continues
// with the oldest event that is left.
func (r *Reader) Take(limit int) ([]*warrenv1.Event, error) {
	r.log.mu.Lock()
	defer r.log.mu.Unlock()
	oldest := r.log.next - uint64(len(r.log.ring))
	if r.next < oldest {
		r.next = oldest
		return nil, ErrOverrun
	}
	var events []*warrenv1.Event
	for ; r.next < r.log.next && len(events) < limit; r.next++ {
		e := r.log.ring[r.next%capacity]
		earlier := e.GetTime().AsTime().Before(r.Created[e.stack]) && e.GetObject() != warrenv1.EventObject_EVENT_OBJECT_IMAGE
		if !r.Scope.HasStack(e.stack) || earlier {
			continue
		}
		if r.Details {
			e.Event = proto.CloneOf(e.Event)
			e.Event.Details = e.details
		}
		events = append(events, e.Event)
	}
	return events, nil
}

// Wait waits until Take has something to return. It returns ctx's error if ctx ends first.
func (r *Reader) Wait(ctx context.Context) error {
	r.log.mu.Lock()
	there, more := r.next < r.log.next, r.log.more
	r.log.mu.Unlock()
	if there {
		return nil
	}
	select {
	case <-more:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
