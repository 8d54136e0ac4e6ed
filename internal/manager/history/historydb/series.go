package historydb

import (
	"bytes"
	"errors"
	"strings"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/cuemby/warren/internal/model/figures"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Series identifies the figures of a service, a node or the cluster. Services are identified by their names,
// so a series continues through updates and moves.
type Series struct {
	Object warrenv1.EventObject
	// Group is the stack of a service, or the id of a node.
	Group, Name string
}

func (s Series) key() string { return string(rune(s.Object)) + s.Group + "/" + s.Name }

func seriesOf(key []byte) Series {
	group, name, _ := strings.Cut(string(key[1:]), "/")
	return Series{warrenv1.EventObject(key[0]), group, name}
}

// block contains the encoded points of one series in one period. Missing points are empty.
type block [blockPoints][]byte

func decodeBlock(data []byte) (b block) {
	for i := range b {
		point, n := protowire.ConsumeBytes(data)
		if n < 0 {
			break
		}
		b[i], data = point, data[n:]
	}
	return b
}

func (b *block) encode() []byte {
	size := blockPoints
	for _, point := range b {
		size += len(point)
	}
	data := make([]byte, 0, size)
	for _, point := range b {
		data = protowire.AppendBytes(data, point)
	}
	return data
}

// merge takes the points of another block that contain more reports, and reports whether there are any.
func (b *block) merge(other block) (changed bool) {
	for i, point := range other {
		if !bytes.Equal(point, b[i]) && figures.Decode(point)[figures.Reports] > figures.Decode(b[i])[figures.Reports] {
			b[i], changed = point, true
		}
	}
	return changed
}

func (t *Table) slot(at time.Time) int { return int(at.Sub(at.Truncate(t.period)) / t.step) }

// Report is what one node has measured in the minute that begins at At.
type Report struct {
	At   time.Time
	Node Series
	// Points are encoded. They include the point of Node.
	Points []ReportedPoint
}

// ReportedPoint is a node's share of a series.
type ReportedPoint struct {
	Series
	Point []byte
}

// AddReports adds reports to their series. It skips a report if its node has a point for that minute.
func (d *DB) AddReports(reports []Report) error {
	periods := map[int64][]Report{}
	for _, r := range reports {
		start := r.At.Truncate(minutes.period).Unix()
		periods[start] = append(periods[start], r)
	}
	return d.update(func(w *writer) (err error) {
		for start, reports := range periods {
			err = errors.Join(err, w.addReports(time.Unix(start, 0), reports))
		}
		return err
	})
}

func (w *writer) addReports(start time.Time, reports []Report) error {
	stored, blocks := minutes.bucket(w.Tx, start), map[string]block{}
	load := func(key string) block {
		if b, loaded := blocks[key]; loaded {
			return b
		}
		return decodeBlock(get(stored, []byte(key)))
	}
	for _, r := range reports {
		slot := minutes.slot(r.At)
		if len(load(r.Node.key())[slot]) > 0 {
			continue
		}
		for _, p := range r.Points {
			key := p.key()
			b := load(key)
			sum, share := figures.Decode(b[slot]), figures.Decode(p.Point)
			share[figures.Reports] = 1
			sum.Add(&share)
			b[slot] = sum.Encode()
			blocks[key] = b
		}
	}
	return w.mergeBlocks(minutes, start, blocks)
}

// mergeBlocks merges blocks into a period. For minutes, it also updates their quarter of an hour.
func (w *writer) mergeBlocks(t *Table, at time.Time, blocks map[string]block) error {
	stored, values, sums := t.bucket(w.Tx, at), map[string][]byte{}, map[string]block{}
	for key, other := range blocks {
		b := decodeBlock(get(stored, []byte(key)))
		if !b.merge(other) {
			continue
		}
		if values[key] = b.encode(); t == minutes {
			var sum figures.Point
			for _, point := range b {
				sum.Extend(new(figures.Decode(point)))
			}
			var coarse block
			coarse[quarters.slot(at)] = sum.Encode()
			sums[key] = coarse
		}
	}
	if err := w.put(t, at, values); err != nil || len(sums) == 0 {
		return err
	}
	return w.mergeBlocks(quarters, at, sums)
}

// maxPoints limits the points of all series in one answer.
const maxPoints = 50_000

// ErrTooMany is returned for a query whose answer would be too large.
var ErrTooMany = errors.New("the answer would have more than 50,000 points")

// Query selects figures.
type Query struct {
	Since, Until time.Time
	// Points is the maximum number of points in a series.
	Points int
	// Wants reports whether a series is selected, and from when on.
	Wants func(Series) (from time.Time, wanted bool)
}

// Chart is the answer to a query. All series have the same steps, and missing points have no reports.
type Chart struct {
	Since  time.Time
	Step   time.Duration
	Series map[Series][]figures.Point
}

// At returns the start of a step.
func (c *Chart) At(step int) time.Time { return c.Since.Add(time.Duration(step) * c.Step) }

// table returns the table that answers a query. Minutes are for short periods, if they reach back far enough.
func (q Query) table(tx *bbolt.Tx) *Table {
	fine, coarse := minutes.periods(tx), quarters.periods(tx)
	if len(fine) == 0 || len(coarse) == 0 {
		return minutes
	}
	trimmed := fine[0].Sub(coarse[0]) >= quarters.period
	if trimmed && q.Since.Before(fine[0]) || q.Until.Sub(times.Later(q.Since, fine[0])) > 2*day {
		return quarters
	}
	return minutes
}

// Figures answers a query. Until must be after Since, and Points must be positive.
func (d *DB) Figures(q Query) (*Chart, error) {
	c := &Chart{Series: map[Series][]figures.Point{}}
	return c, d.view(func(tx *bbolt.Tx) error {
		t := q.table(tx)
		c.Since = q.Since.Truncate(t.step)
		span := q.Until.Sub(c.Since) - 1
		c.Step = (span / time.Duration(q.Points)).Truncate(t.step) + t.step
		count := int(span/c.Step) + 1
		for _, start := range t.periods(tx) {
			if start.Add(t.period).Before(c.Since) || start.After(q.Until) {
				continue
			}
			for key, value := range records(t.bucket(tx, start), nil) {
				series := seriesOf(key)
				from, wanted := q.Wants(series)
				if !wanted {
					continue
				}
				for i, point := range decodeBlock(value[versionBytes:]) {
					at := start.Add(time.Duration(i) * t.step)
					if len(point) == 0 || at.Before(times.Later(from, c.Since)) || !at.Before(q.Until) {
						continue
					}
					if c.Series[series] == nil {
						c.Series[series] = make([]figures.Point, count)
					}
					c.Series[series][at.Sub(c.Since)/c.Step].Extend(new(figures.Decode(point)))
				}
				if len(c.Series)*count > maxPoints {
					return ErrTooMany
				}
			}
		}
		return nil
	})
}
