package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/model/figures"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// A figure is compared with the median of its last baselinePoints points.
	baselinePoints = 10
	// around is how near a change or a failure must be for a shift to be listed.
	around = 15 * time.Minute
	// The search for shifts is limited to this many series and points.
	shiftSeries = 30
	shiftPoints = 1500
	// minRequests is the number of requests from which their figures mean something.
	minRequests = 10
)

// measure is a figure whose clear changes are a part of the story.
type measure struct {
	format string // receives the earlier and the new value
	// A clear change has at least this factor, and at least this size.
	factor, least float64
	web           bool
	value         func(*warrenv1.FigurePoint) float64
	show          func(float64) string
}

var measures = []measure{
	{
		format: "response time %s → %s (95 %% of requests)", factor: 3, least: 0.2, web: true,
		value: (*warrenv1.FigurePoint).GetResponseP95Seconds, show: texts.Seconds,
	},
	{
		format: "failed requests %s → %s", factor: 1.5, least: 15, web: true,
		value: func(p *warrenv1.FigurePoint) float64 {
			return 100 * p.GetErrors().GetMean() / p.GetRequests().GetMean()
		},
		show: func(n float64) string { return fmt.Sprintf("%.0f %%", n) },
	},
	{
		format: "requests %s → %s a second", factor: 5, least: 10, web: true,
		value: func(p *warrenv1.FigurePoint) float64 { return p.GetRequests().GetMean() },
		show:  func(n float64) string { return fmt.Sprintf("%.1f", n) },
	},
	{
		format: "processor %s → %s CPUs", factor: 3, least: 0.5,
		value: func(p *warrenv1.FigurePoint) float64 { return p.GetCpus().GetMean() },
		show:  func(n float64) string { return fmt.Sprintf("%.2f", n) },
	},
	{ // of one task, because an update or a move briefly doubles the sum
		format: "memory %s → %s", factor: 2, least: 32 << 20, show: units.BytesSize,
		value: func(p *warrenv1.FigurePoint) float64 {
			return cmp.Or(p.GetTaskMemoryBytes(), p.GetMemoryBytes().GetPeak())
		},
	},
}

// shifts returns entries for the figures that have changed clearly around the given entries. If the caller
// has named an object, changes of its web requests are always included.
func (h *History) shifts(s *selection, entries []*warrenv1.HistoryEntry) (found []*warrenv1.HistoryEntry, err error) {
	moments := map[string][]time.Time{} // by the name of a stack, service or node
	for _, e := range entries {
		for _, name := range []string{e.GetStack(), e.GetService(), e.GetNode()} {
			if name != "" && !e.GetRoutine() {
				moments[name] = append(moments[name], e.GetTime().AsTime())
			}
		}
	}
	chosen := map[historydb.Series]bool{}
	q := historydb.Query{Since: s.since.Add(-2 * around), Until: s.until, Points: shiftPoints}
	q.Wants = func(series historydb.Series) (time.Time, bool) {
		from, wanted := s.hasSeries(series)
		if wanted && len(chosen) < shiftSeries && (s.GetName() != "" || len(moments[series.Name])+len(moments[series.Group]) > 0) {
			chosen[series] = true
		}
		return from, chosen[series]
	}
	c, err := h.DB.Figures(q)
	for series, points := range c.Series {
		baselines, near := make([]baseline, len(measures)), slices.Concat(moments[series.Name], moments[series.Group])
		for i := range points {
			end := c.At(i + 1).Add(-time.Millisecond) // after the entries of the step, which may be the cause
			parts, web := compare(baselines, &points[i], series.Object == serviceObject)
			isNear := func(at time.Time) bool { return at.Sub(end).Abs() <= around+c.Step }
			if len(parts) == 0 || end.Before(s.since) || (!web || s.GetName() == "") && !slices.ContainsFunc(near, isNear) {
				continue
			}
			e := &warrenv1.HistoryEntry{
				Time: timestamppb.New(times.Earlier(end, s.until)), Kind: warrenv1.HistoryKind_HISTORY_KIND_FIGURES,
				Text: series.Name + ": " + strings.Join(parts, "; "), Node: series.Name,
			}
			if series.Object == serviceObject {
				e.Stack, e.Service, e.Node = series.Group, series.Name, ""
			}
			found = append(found, e)
		}
	}
	slices.SortFunc(found, func(a, b *warrenv1.HistoryEntry) int { return cmp.Compare(b.GetText(), a.GetText()) })
	return found, err
}

// baseline contains the last values of a measure since its last shift.
type baseline []float64

// compare describes how a point differs from the baselines of all measures, and adds it to them. It also
// reports whether web requests differ.
func compare(baselines []baseline, p *figures.Point, ofService bool) (parts []string, web bool) {
	point := p.Message(time.Time{})
	for i, m := range measures {
		if m.web && (!ofService || p[figures.Requests] < minRequests) || !m.web && p[figures.Minutes] == 0 {
			continue
		}
		b, now := baselines[i], m.value(point)
		if len(b) > 0 {
			usual := slices.Sorted(slices.Values(b))[len(b)/2]
			if low, high := min(usual, now), max(usual, now); high >= m.factor*low && high-low >= m.least {
				parts, web, b = append(parts, fmt.Sprintf(m.format, m.show(usual), m.show(now))), web || m.web, nil
			}
		}
		baselines[i] = append(b[max(0, len(b)-baselinePoints+1):], now)
	}
	return parts, web
}
