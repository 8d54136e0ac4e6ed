package sets

import (
	"cmp"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// clockSkew is how far the clock of an earlier leader may have been ahead.
	clockSkew = time.Minute
	// keptLosses is the number of recent data losses, for each volume, whose last backup is always
	// kept. The same number applies to the backups that restores make. See lastOfLostData.
	keptLosses = 10
	monthOnly  = "2006-01"
)

// isFuture reports whether a backup is dated in the future, which means that a clock was wrong.
// Such a backup is kept, and does not count toward the retention limits.
func isFuture(b *warrenv1.StackBackup, now time.Time) bool {
	return b.GetAt().AsTime().After(now.Add(clockSkew))
}

// outdated returns the records that a schedule no longer keeps. The records are sorted, newest first.
// Days and months are those in the time zone of `now`, and count only if they have a backup.
func outdated(records []*warrenv1.StackBackup, policy *warrenv1.ScheduledStackBackup, now time.Time) (old []*warrenv1.StackBackup) {
	within, daily, monthly := specs.KeptStackBackups(policy)
	kept, days, months := lastOfLostData(records, now), map[string]bool{}, map[string]bool{}
	var newest time.Time
	for _, b := range records {
		at := b.GetAt().AsTime().In(now.Location())
		keep := kept[b.GetId()] || newest.IsZero() || newest.Sub(at) <= within
		if !isFuture(b, now) && !b.GetBeforeRestore() {
			day, month := at.Format(time.DateOnly), at.Format(monthOnly)
			keep = keep || !days[day] && len(days) < daily || !months[month] && len(months) < monthly
			days[day], months[month], newest = true, true, times.Later(newest, at)
		}
		if !keep {
			old = append(old, b)
		}
	}
	return old
}

// lastOfLostData returns the ids of the backups that are exempt from the retention limits: those
// that restores have made, and the last backup of any data that the stack no longer has. Some users
// replace a volume every night, which would keep every backup. So for each volume, and for
// restores, it returns the newest keptLosses backups, and of the older ones only the first in each
// month.
func lastOfLostData(records []*warrenv1.StackBackup, now time.Time) map[string]bool {
	losses := map[string][]*warrenv1.StackBackup{} // by repository, or "" for restores; newest first
	seen, superseded := map[string]bool{}, false
	for _, b := range records {
		if isFuture(b, now) {
			continue
		}
		if b.GetBeforeRestore() {
			losses[""] = append(losses[""], b)
		}
		for _, part := range b.GetParts() {
			data := cmp.Or(part.GetDataId(), part.GetRepository())
			if !seen[data] && superseded && !b.GetBeforeRestore() {
				losses[part.GetRepository()] = append(losses[part.GetRepository()], b)
			}
			seen[data] = true
		}
		superseded = superseded || !b.GetBeforeRestore()
	}
	kept := map[string]bool{}
	for _, last := range losses {
		month := func(i int) string { return last[i].GetAt().AsTime().Format(monthOnly) }
		for i, b := range last {
			if i < keptLosses || i == len(last)-1 || month(i) != month(i+1) {
				kept[b.GetId()] = true
			}
		}
	}
	return kept
}
