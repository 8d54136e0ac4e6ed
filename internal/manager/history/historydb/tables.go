package historydb

import (
	"bytes"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"time"

	"go.etcd.io/bbolt"
)

const (
	day     = 24 * time.Hour
	quarter = 15 * time.Minute
	// blockPoints is the number of points in a block. So a block of minutes becomes one point of quarters.
	blockPoints = 15
)

// Table is a bucket of the file. It contains one bucket of records for each period. Each value begins with
// the version of the file that wrote it, and the sequence of a period's bucket is its newest version.
type Table struct {
	name   string
	period time.Duration
	keep   time.Duration
	step   time.Duration // between two points; 0 in tables of entries
}

// The tables of entries.
var (
	// Repeats has the entries of crash loops and the like, so that they do not push other entries out.
	Repeats = &Table{name: "repeats", period: day, keep: 7 * day}
	Events  = &Table{name: "events", period: day, keep: 90 * day}
	Changes = &Table{name: "changes", period: day, keep: 365 * day}
)

var (
	minutes  = &Table{name: "minutes", period: blockPoints * time.Minute, keep: 7 * day, step: time.Minute}
	quarters = &Table{name: "quarters", period: blockPoints * quarter, keep: 90 * day, step: quarter}

	entryTables = []*Table{Repeats, Events, Changes}
	// tables are in the order in which they lose data if the file is too large.
	tables = []*Table{minutes, Repeats, quarters, Events, Changes}
)

const versionBytes = 8

func number(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

// key returns the key of the period that contains a time.
func (t *Table) key(at time.Time) []byte { return number(uint64(max(0, at.Truncate(t.period).Unix()))) }

func timeOf(key []byte) time.Time { return time.Unix(int64(binary.BigEndian.Uint64(key)), 0) }

func (t *Table) in(tx *bbolt.Tx) *bbolt.Bucket { return tx.Bucket([]byte(t.name)) }

// periods returns the starts of the stored periods, oldest first.
func (t *Table) periods(tx *bbolt.Tx) (starts []time.Time) {
	for key := range records(t.in(tx), nil) {
		starts = append(starts, timeOf(key))
	}
	return starts
}

// bucket returns the period that contains a time, or nil.
func (t *Table) bucket(tx *bbolt.Tx, at time.Time) *bbolt.Bucket { return t.in(tx).Bucket(t.key(at)) }

// records iterates over a bucket, which may be nil, from a key on.
func records(b *bbolt.Bucket, from []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(key, value []byte) bool) {
		if b == nil {
			return
		}
		c := b.Cursor()
		for key, value := c.Seek(from); key != nil && yield(key, value); {
			key, value = c.Next()
		}
	}
}

// get returns a value without its version, or nil. The bucket may be nil.
func get(b *bbolt.Bucket, key []byte) []byte {
	if b == nil {
		return nil
	}
	value := b.Get(key)
	return value[min(len(value), versionBytes):]
}

// writer is a transaction.
type writer struct {
	*bbolt.Tx
	version uint64
	changed bool
}

// put writes records of one period.
func (w *writer) put(t *Table, at time.Time, values map[string][]byte) error {
	if len(values) == 0 {
		return nil
	}
	all := map[string][]byte{}
	for key, value := range values {
		all[key] = append(number(w.version), value...)
	}
	// Blocks grow each minute. In place, they would split their pages and leave them half empty, so the
	// whole period is written again.
	if old := t.bucket(w.Tx, at); old != nil && t.step > 0 {
		for key, value := range records(old, nil) {
			if all[string(key)] == nil {
				all[string(key)] = bytes.Clone(value)
			}
		}
		if err := t.in(w.Tx).DeleteBucket(t.key(at)); err != nil {
			return err
		}
	}
	b, err := t.in(w.Tx).CreateBucketIfNotExists(t.key(at))
	if err != nil {
		return err
	}
	b.FillPercent, w.changed = 1, true
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if err := b.Put([]byte(key), all[key]); err != nil {
			return err
		}
	}
	return b.SetSequence(w.version)
}

// trim deletes the oldest periods of each table, and further ones until `excess` bytes are free. It
// counts periods and ignores the time, so that a clock that jumps forward deletes nothing.
func (w *writer) trim(excess int64) error {
	for _, t := range tables {
		starts := t.periods(w.Tx)
		usual, least := int(t.keep/t.period)+1, int(2*time.Hour/t.period)+1
		for ; len(starts) > usual || len(starts) > least && excess > 0; starts = starts[1:] {
			size := t.bucket(w.Tx, starts[0]).Stats()
			excess -= int64(size.LeafAlloc + size.BranchAlloc + size.InlineBucketInuse)
			if err := t.in(w.Tx).DeleteBucket(t.key(starts[0])); err != nil {
				return err
			}
		}
	}
	return nil
}
