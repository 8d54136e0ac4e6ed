package historydb

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Entry is an entry on its way into the file.
type Entry struct {
	*warrenv1.HistoryEntry
	Table *Table
	// Position orders the entries with the same time. Managers that record the same entry must give it the same
	// Position and Identity.
	Position uint8
	Identity string
}

// Key returns a key that comes before all entries of this time, and after all earlier ones.
func Key(at time.Time) []byte { return number(uint64(max(0, at.Sub(time.Unix(0, 0))))) }

func (e Entry) key() string {
	sum := sha256.Sum256([]byte(e.Identity))
	return string(slices.Concat(Key(e.GetTime().AsTime()), []byte{e.Position}, sum[:7]))
}

// AddEntries stores the entries that the file does not have yet.
func (d *DB) AddEntries(entries []Entry) error {
	type place struct {
		table *Table
		start time.Time
	}
	places := map[place]map[string][]byte{}
	for _, e := range entries {
		value, err := proto.Marshal(e.HistoryEntry)
		if err != nil { // a retry would fail again, and block all later entries
			d.logger.Warn("cannot encode an entry of the history", "error", err)
			continue
		}
		p := place{e.Table, e.GetTime().AsTime().Truncate(day)}
		if places[p] == nil {
			places[p] = map[string][]byte{}
		}
		places[p][e.key()] = value
	}
	return d.update(func(w *writer) (err error) {
		for p, values := range places {
			err = errors.Join(err, w.putEntries(p.table, p.start, values))
		}
		return err
	})
}

func (w *writer) putEntries(t *Table, at time.Time, values map[string][]byte) error {
	for _, other := range entryTables { // managers can disagree about what is a repetition
		b := other.bucket(w.Tx, at)
		maps.DeleteFunc(values, func(key string, _ []byte) bool { return get(b, []byte(key)) != nil })
	}
	return w.put(t, at, values)
}

// Range selects the entries whose keys are greater than After and less than Before.
type Range struct {
	After, Before []byte
	NewestFirst   bool
	// Kind, if set, selects only the entries of this kind. The others are not decoded.
	Kind warrenv1.HistoryKind
}

// Entries calls `visit` until it returns false. That function must not wait, or keep the key.
func (d *DB) Entries(r Range, visit func(key []byte, e *warrenv1.HistoryEntry) bool) error {
	order := 1
	if r.NewestFirst {
		order = -1
	}
	return d.view(func(tx *bbolt.Tx) error {
		days := slices.Concat(Repeats.periods(tx), Events.periods(tx), Changes.periods(tx))
		slices.SortFunc(days, func(a, b time.Time) int { return order * a.Compare(b) })
		for _, start := range slices.Compact(days) {
			found := r.within(tx, start)
			slices.SortFunc(found, func(a, b record) int { return order * bytes.Compare(a.key, b.key) })
			for _, f := range found {
				e := &warrenv1.HistoryEntry{}
				if proto.Unmarshal(f.value, e) == nil && !visit(f.key, e) { // one damaged value does not hide the others
					return nil
				}
			}
		}
		return nil
	})
}

type record struct{ key, value []byte }

// within returns the selected records of one day.
func (r Range) within(tx *bbolt.Tx, start time.Time) (found []record) {
	for _, t := range entryTables {
		for key, value := range records(t.bucket(tx, start), append(bytes.Clone(r.After), 0)) {
			if bytes.Compare(key, r.Before) >= 0 {
				break
			}
			entry := value[versionBytes:]
			if r.Kind == warrenv1.HistoryKind_HISTORY_KIND_UNSPECIFIED || kindOf(entry) == r.Kind {
				found = append(found, record{key, entry})
			}
		}
	}
	return found
}

// kindField is the number of the field HistoryEntry.kind.
const kindField = 2

// kindOf returns the kind of an encoded entry. A damaged entry has none.
func kindOf(entry []byte) warrenv1.HistoryKind {
	for {
		field, _, length := protowire.ConsumeField(entry)
		if length < 0 {
			return warrenv1.HistoryKind_HISTORY_KIND_UNSPECIFIED
		}
		if field == kindField {
			kind, _ := protowire.ConsumeVarint(entry[protowire.SizeTag(field):])
			return warrenv1.HistoryKind(kind)
		}
		entry = entry[length:]
	}
}
