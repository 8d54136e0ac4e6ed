package dispatch

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxClockOffset is how far a node's clock may differ from the others. The fault ends below half
	// of this.
	maxClockOffset = 5 * time.Second
	// clockSamples and clockWindow are the smallest number of heartbeats that measure a clock, and the
	// shortest time in which they must have arrived. Heartbeats that were delayed arrive together.
	clockSamples = 3
	clockWindow  = 5 * time.Second
)

// clockMeter estimates how far a node's clock is ahead of the leader's. A delayed heartbeat makes the
// clock seem behind, so the largest difference of several heartbeats is the best estimate.
type clockMeter struct {
	began   time.Time // when the first heartbeat of the current measurement arrived
	samples int
	largest time.Duration

	result   time.Duration
	measured bool
}

// add records a heartbeat, and reports whether it has completed a measurement.
func (m *clockMeter) add(sent, received time.Time) bool {
	offset := sent.Sub(received)
	if m.samples++; m.samples == 1 {
		m.began, m.largest = received, offset
	}
	m.largest = max(m.largest, offset)
	if m.samples < clockSamples || received.Sub(m.began) < clockWindow {
		return false
	}
	*m = clockMeter{result: m.largest, measured: true}
	return true
}

// offset returns the result of the last measurement, and whether there is one.
func (m *clockMeter) offset() (time.Duration, bool) { return m.result, m.measured }

// receiveClock records the time in an agent's heartbeat. Older agents send none, so their clocks count
// as correct.
func (l *leadership) receiveClock(s *session, heartbeat *warrenv1.Heartbeat) {
	now := time.Now()
	sent := now
	if heartbeat.GetTime() != nil {
		sent = heartbeat.GetTime().AsTime()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.clock.add(sent, now) && s.clock.result.Abs() > maxClockOffset {
		l.markFaults()
	}
}

// referenceOffset returns how far the clocks of most machines are ahead of the leader's: the median of
// the nodes' offsets and the leader's own. So a wrong clock of the leader is no fault of all nodes.
func referenceOffset(offsets map[string]time.Duration) time.Duration {
	all := append(slices.Collect(maps.Values(offsets)), 0)
	slices.Sort(all)
	low, high := all[(len(all)-1)/2], all[len(all)/2]
	if low.Abs() < high.Abs() {
		return low
	}
	return high
}

// clockFault returns the fault of a clock with this offset, or nil. It returns the known fault, which
// may be nil, if the offset has hardly changed.
func clockFault(known *warrenv1.NodeFault, offset time.Duration) *warrenv1.NodeFault {
	switch {
	case offset.Abs() < maxClockOffset/2:
		return nil
	case offset.Abs() <= maxClockOffset, (offset - known.GetClockOffset().AsDuration()).Abs() < maxClockOffset:
		return known
	}
	return &warrenv1.NodeFault{Kind: specs.ClockFault, ClockOffset: durationpb.New(offset.Round(time.Second))}
}
