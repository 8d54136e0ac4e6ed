package sets

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// history applies the default retention after each backup.
type history []*warrenv1.StackBackup

func (h *history) add(at time.Time, data string, beforeRestore bool) *warrenv1.StackBackup {
	b := record(at, &warrenv1.BackupPart{Repository: "db", DataId: data})
	b.BeforeRestore = beforeRestore
	*h = slices.SortedFunc(slices.Values(append(*h, b)), newestFirst)
	old := outdated(*h, nil, at)
	*h = slices.DeleteFunc(*h, func(b *warrenv1.StackBackup) bool { return slices.Contains(old, b) })
	return b
}

var newYear = time.Date(2027, 1, 1, 0, 0, 0, 0, time.FixedZone("", 9*3600))

func TestDefaultRetention(t *testing.T) {
	future := record(newYear.AddDate(50, 0, 0))
	h := history{future}
	lost := h.add(newYear.Add(-time.Hour), "lost", false)
	for at := newYear; at.Year() < 2029; at = at.Add(6 * time.Hour) {
		h.add(at, "present", false)
	}
	// Nine backups of 48 hours, which touch three days; 27 more days; 11 more months.
	if len(h) != 1+9+27+11+1 || h[0] != future || h[len(h)-1] != lost {
		t.Fatalf("%d backups are kept: %v", len(h), h)
	}
	for _, b := range h[10 : len(h)-1] {
		if at := b.GetAt().AsTime().In(newYear.Location()); at.Hour() != 18 {
			t.Errorf("the backup of %v is not the last one of its day", at)
		}
	}
}

func TestNightlyRestoresDoNotPileUp(t *testing.T) {
	for _, savesReplacedData := range []bool{true, false} {
		var h history
		lost := h.add(newYear.AddDate(-1, 0, 0), "lost", false)
		for day := range 365 {
			h.add(newYear.AddDate(0, 0, day), strconv.Itoa(day), false)
			h.add(newYear.AddDate(0, 0, day).Add(time.Hour), strconv.Itoa(day), savesReplacedData)
		}
		// Restores and losses each keep their latest backups, and one for each month.
		if len(h) > 30+12+2*(keptLosses+12) || !slices.Contains(h, lost) {
			t.Errorf("%d backups are kept, the oldest is %v", len(h), h[len(h)-1])
		}
	}
}

func TestRetentionKeepsLastBackupOfAllData(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var h history
		at, data, last := newYear, 0, map[int]*warrenv1.StackBackup{}
		for data < keptLosses {
			for range rapid.IntRange(1, 20).Draw(t, "backups") {
				at = at.Add(time.Duration(rapid.IntRange(1, 2000).Draw(t, "hours")) * time.Hour)
				last[data] = h.add(at, strconv.Itoa(data), false)
			}
			if rapid.Bool().Draw(t, "restore") {
				last[data] = h.add(at.Add(time.Minute), strconv.Itoa(data), true)
			}
			data++
		}
		for data, b := range last {
			if !slices.Contains(h, b) {
				t.Fatalf("data %d has lost its last backup", data)
			}
		}
	})
}
