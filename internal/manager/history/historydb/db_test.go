package historydb

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/model/figures"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/manual"
)

var (
	noon = time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)
	web  = Series{Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Group: "shop", Name: "web"}
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func openIn(t *testing.T, folder string) *DB {
	t.Helper()
	d := New(folder, func() string { return "cluster" }, slog.New(slog.DiscardHandler))
	t.Cleanup(func() { d.Close() })
	return d
}

func reportOf(node string, at time.Time, memory uint64) Report {
	p, n := (&figures.Point{figures.Minutes: 1, figures.Memory: memory, figures.MemoryPeak: memory}).Encode(), Series{Name: node}
	return Report{At: at, Node: n, Points: []ReportedPoint{{n, p}, {web, p}}}
}

func entryAt(table *Table, at time.Time, text string) Entry {
	return Entry{Table: table, Identity: text, HistoryEntry: &warrenv1.HistoryEntry{Time: timestamppb.New(at), Text: text}}
}

func textsIn(t *testing.T, d *DB) (all []string) {
	t.Helper()
	must(t, d.Entries(Range{Before: []byte{0xff}}, func(_ []byte, e *warrenv1.HistoryEntry) bool {
		all = append(all, e.GetText())
		return true
	}))
	return all
}

func wantPeaks(t *testing.T, d *DB, length time.Duration, want ...uint64) {
	t.Helper()
	c, err := d.Figures(Query{noon, noon.Add(length), len(want), func(s Series) (time.Time, bool) { return time.Time{}, s == web }})
	must(t, err)
	var got []uint64
	for _, p := range c.Series[web] {
		got = append(got, p[figures.MemoryPeak])
	}
	if !slices.Equal(got, want) {
		t.Errorf("the peaks are %v, want %v", got, want)
	}
}

// pull copies what is new, and returns the number of records.
func pull(t *testing.T, to, from *DB) (records int) {
	t.Helper()
	r, err := to.NewReceiver()
	must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err = from.Send(ctx, r.Request, func(m *warrenv1.StreamHistoryResponse) error {
		records += len(m.GetRecords())
		return r.Receive(m)
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	return records
}

func TestManagersFillEachOthersGaps(t *testing.T) {
	a, b := openIn(t, t.TempDir()), openIn(t, t.TempDir())
	must(t, a.AddReports([]Report{reportOf("n1", noon, 1), reportOf("n1", noon.Add(2*time.Minute), 5)}))
	must(t, b.AddReports([]Report{reportOf("n1", noon, 1), reportOf("n2", noon, 2), reportOf("n2", noon, 2)}))
	large := strings.Repeat("x", 2*maxWaitingBytes)
	must(t, a.AddEntries([]Entry{entryAt(Events, noon, large), entryAt(Events, noon.Add(1), "both"), entryAt(Events, noon.Add(2), "a")}))
	must(t, b.AddEntries([]Entry{entryAt(Repeats, noon.Add(1), "both"), entryAt(Changes, noon.Add(day), "b")}))
	pull(t, a, b)
	pull(t, b, a)
	pull(t, a, b)
	if n := pull(t, b, a) + pull(t, a, b); n > 0 {
		t.Errorf("the managers still exchange %d records", n)
	}
	for _, d := range []*DB{a, b} {
		wantPeaks(t, d, 3*time.Minute, 3, 0, 5)
		if got := textsIn(t, d); !slices.Equal(got, []string{large, "both", "a", "b"}) {
			t.Errorf("the entries are %.10q", got)
		}
	}
}

func TestPeakOutlastsMinutesAndClockJump(t *testing.T) {
	d := openIn(t, t.TempDir())
	reports := []Report{reportOf("n1", noon.Add(time.Minute), 900), reportOf("n1", noon.AddDate(5, 0, 0), 1)}
	for at := noon; at.Before(noon.Add(8 * day)); at = at.Add(quarter) {
		reports = append(reports, reportOf("n1", at, 10))
	}
	must(t, d.AddReports(reports))
	wantPeaks(t, d, 2*quarter, 900, 10)
	must(t, d.view(func(tx *bbolt.Tx) error {
		if minutes.bucket(tx, noon) != nil || minutes.bucket(tx, noon.Add(day)) == nil {
			return errors.New("the file does not have the minutes of exactly seven days")
		}
		return nil
	}))
}

func TestSizeLimitSparesChangesAndEvents(t *testing.T) {
	d := openIn(t, t.TempDir())
	d.maxBytes = 1 << 20
	must(t, d.AddEntries([]Entry{entryAt(Changes, noon, "deploy"), entryAt(Events, noon.Add(1), "down")}))
	for i := range 7 {
		at := noon.AddDate(0, 0, i+1)
		must(t, d.AddEntries([]Entry{entryAt(Repeats, at, strings.Repeat("x", 400_000)), entryAt(Events, at, "e"), entryAt(Changes, at, "c")}))
	}
	if got := textsIn(t, d); got[0] != "deploy" || got[1] != "down" || len(strings.Join(got, "")) > 1_300_000 {
		t.Errorf("the entries are %.6q", got)
	}
}

func TestDamagedFileIsReplacedAndFilled(t *testing.T) {
	peer := openIn(t, t.TempDir())
	must(t, peer.AddEntries([]Entry{entryAt(Changes, noon, "deploy")}))
	noise := rand.NewChaCha8([32]byte{})
	for name, damage := range map[string]func([]byte) []byte{
		"all pages":  func(b []byte) []byte { noise.Read(b); return b },
		"data pages": func(b []byte) []byte { noise.Read(b[8192:]); return b },
		"truncated":  func(b []byte) []byte { return b[:10_000] },
		"empty":      func([]byte) []byte { return nil },
	} {
		folder := t.TempDir()
		d := openIn(t, folder)
		pull(t, d, peer)
		must(t, d.Close())
		data, err := os.ReadFile(d.path)
		must(t, errors.Join(err, os.WriteFile(d.path, damage(data), 0o600)))
		d = openIn(t, folder)
		pull(t, d, peer)
		if got := textsIn(t, d); len(got) != 1 {
			t.Errorf("%s: the entries are %q", name, got)
		}
	}
}

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "what-happened", "figures of each minute | {}", minutes.keep)
	manual.Says(t, "what-happened", "events, conditions and alerts | {}", Events.keep)
}

func TestEntriesOfOneKind(t *testing.T) {
	const kind = warrenv1.HistoryKind_HISTORY_KIND_CONDITION
	d, wanted, other := openIn(t, t.TempDir()), entryAt(Events, noon, "wanted"), entryAt(Events, noon, "other")
	wanted.Kind, other.Kind = kind, warrenv1.HistoryKind_HISTORY_KIND_EVENT
	must(t, d.AddEntries([]Entry{wanted, other, entryAt(Repeats, noon, "without a kind")}))
	var got []string
	must(t, d.Entries(Range{Before: []byte{0xff}, Kind: kind}, func(_ []byte, e *warrenv1.HistoryEntry) bool {
		got = append(got, e.GetText())
		return true
	}))
	if !slices.Equal(got, []string{"wanted"}) {
		t.Errorf("got %q", got)
	}
}

func FuzzKindOfEntry(f *testing.F) {
	f.Add([]byte("\x0a\x02\x08\x01\x10\x03\x1a\x01x"))
	f.Add([]byte("\x0a\x7f"))
	f.Fuzz(func(t *testing.T, data []byte) {
		kindOf(data) // damaged entries must not cause a panic
		e := &warrenv1.HistoryEntry{}
		if (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, e) != nil {
			return
		}
		stored, err := proto.Marshal(e)
		must(t, err)
		if got := kindOf(stored); got != e.GetKind() {
			t.Errorf("got %v, want %v", got, e.GetKind())
		}
	})
}
