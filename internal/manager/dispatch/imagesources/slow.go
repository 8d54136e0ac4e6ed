package imagesources

import (
	"time"

	"github.com/cuemby/warren/internal/manager/state"
)

const (
	// paceTime is the shortest time over which the rate of a transfer is measured.
	paceTime = 3 * time.Second
	// enoughRate is a rate, in bytes per second, at which a source is never replaced: 200 Mbit/s.
	enoughRate = 25e6
	// maxChanges limits how often the slow source of one transfer is replaced.
	maxChanges = 4
	// fed is how many bytes a source may have more than the receiving node if the source, and not the
	// connection between the two, is waiting for data. It covers the buffers of both.
	fed = 8 << 20
)

// pace measures the rate of a fetch since its last change of source.
type pace struct {
	since    time.Time
	from     uint64
	rate     float64 // bytes per second; 0 until it is known
	measured bool    // the source has had enough time to show its rate
	changes  int
	// before is the source that was replaced because it was slow, with its rate.
	before struct {
		source string
		rate   float64
		set    bool
	}
}

// progress records how much of a blob a node has received. It returns true if the fetch has got
// another source, because the old one is slow.
func (s *Sources) progress(now state.Snapshot, b *blob, f *fetch, offset uint64, at time.Time) (changed bool) {
	f.offset = max(f.offset, offset)
	elapsed := at.Sub(f.pace.since)
	if elapsed < paceTime {
		return false
	}
	f.pace.rate = float64(f.offset-min(f.offset, f.pace.from)) / elapsed.Seconds()
	f.pace.since, f.pace.from, f.pace.measured = at, f.offset, true
	b.fastest = max(b.fastest, f.pace.rate)

	if before := f.pace.before; before.set {
		f.pace.before.set = false
		if f.pace.rate < before.rate && (before.source == "" || s.usable(before.source, f.node, at)) {
			s.use(f, before.source, false, at) // the old source was better
			f.pace.changes = maxChanges
			return true
		}
		if f.pace.rate > 2*before.rate && before.source != "" {
			s.slow[before.source] = at.Add(avoidTime)
		}
	}
	left := float64(b.size - min(b.size, f.offset))
	if f.pace.rate >= enoughRate || f.pace.changes >= maxChanges || left < f.pace.rate*paceTime.Seconds() {
		return false
	}
	better, is := s.faster(now, b, f, at)
	if !is {
		return false
	}
	old := f.source
	rate := f.pace.rate
	s.use(f, better, false, at)
	f.pace.changes++
	f.pace.before.source, f.pace.before.rate, f.pace.before.set = old, rate, true
	return true
}

// faster looks for a source that may be faster than that of the fetch.
func (s *Sources) faster(now state.Snapshot, b *blob, f *fetch, at time.Time) (node string, found bool) {
	if f.source == "" {
		// The registry is slow. Only a node that has more of the blob can be faster.
		c, is := s.choose(now, b, f, at)
		return c.node, is && c.received > f.offset+fed
	}
	f.tried[f.source] = true
	defer delete(f.tried, f.source)
	c, is := s.choose(now, b, f, at)
	if s.received(b, f.source) <= f.offset+fed {
		// The source sends everything that it has, so something before it is slow. If that is the
		// registry, no node has much more.
		if is && (c.whole || float64(c.received) > float64(f.offset)+fed+b.fastest*paceTime.Seconds()) {
			return c.node, true
		}
		// If the registry sends nothing to the first node, perhaps it answers the second one.
		first := b.fetches[f.source]
		return "", !b.pushed && f.pace.rate == 0 && first != nil && first.source == "" && first.pace.measured && first.pace.rate == 0
	}
	if is && (c.whole || c.received > f.offset+fed) {
		return c.node, true
	}
	return "", !b.pushed
}

// received returns how many bytes of the blob a node has.
func (s *Sources) received(b *blob, node string) uint64 {
	if b.holders[node] {
		return b.size
	}
	if f := b.fetches[node]; f != nil {
		return f.offset
	}
	return 0
}
