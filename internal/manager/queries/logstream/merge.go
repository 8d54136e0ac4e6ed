package logstream

import (
	"container/heap"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// merge sorts the lines of several sources by time. It can return the next line only when each
// source either has a line ready or has reached the end of its backlog.
type merge struct {
	waiting map[*source]struct{} // sources without a line that is ready
	ready   byTime               // sources with lines
}

func (m *merge) add(s *source) { m.waiting[s] = struct{}{} }

// remove removes a source that has no lines ready.
func (m *merge) remove(s *source) { delete(m.waiting, s) }

// contains reports whether s is being merged.
func (m *merge) contains(s *source) bool {
	_, waiting := m.waiting[s]
	return waiting || len(s.backlog) > 0
}

// done reports whether all sources are merged to the end of their backlogs.
func (m *merge) done() bool { return len(m.waiting) == 0 && len(m.ready) == 0 }

// offer adds lines of the source s to the merge. The source must be in m.waiting. `last` is set if
// these lines are the end of the source's backlog.
func (m *merge) offer(s *source, lines []*warrenv1.LogLine, last bool) {
	if len(lines) == 0 {
		if last {
			delete(m.waiting, s)
		}
		return
	}
	delete(m.waiting, s)
	s.backlog, s.last = lines, last
	heap.Push(&m.ready, s)
}

// next returns the next lines in order, up to a size limit. It also returns the sources that have
// no lines left.
func (m *merge) next(limit int) (lines []*warrenv1.LogLine, spent []*source) {
	for size := 0; len(m.waiting) == 0 && len(m.ready) > 0 && size < limit; {
		s := m.ready[0]
		lines = append(lines, s.backlog[0])
		size += lineSize(s.backlog[0])
		s.backlog = s.backlog[1:]
		if len(s.backlog) > 0 {
			heap.Fix(&m.ready, 0)
			continue
		}
		heap.Pop(&m.ready)
		spent = append(spent, s)
		if !s.last {
			m.waiting[s] = struct{}{}
		}
	}
	return lines, spent
}

// lineSize returns the approximate size of a line in a message, in bytes.
func lineSize(l *warrenv1.LogLine) int { return len(l.GetLine()) + 64 }

// byTime is a heap of sources, sorted by the time of their first line. Equal times are sorted by
// the index of the source, so that the order is stable.
type byTime []*source

func (h byTime) Len() int { return len(h) }

func (h byTime) Less(i, j int) bool {
	a, b := h[i].backlog[0].GetTime(), h[j].backlog[0].GetTime()
	if a.GetSeconds() != b.GetSeconds() {
		return a.GetSeconds() < b.GetSeconds()
	}
	if a.GetNanos() != b.GetNanos() {
		return a.GetNanos() < b.GetNanos()
	}
	return h[i].index < h[j].index
}

func (h byTime) Swap(i, j int) { h[i], h[j] = h[j], h[i] }

// Push implements heap.Interface.
func (h *byTime) Push(x any) { *h = append(*h, x.(*source)) }

// Pop implements heap.Interface.
func (h *byTime) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
