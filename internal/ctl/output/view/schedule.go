package view

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Schedules returns the table of `schedule ls`.
func Schedules(all []*warrenv1.Schedule, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "NAME", Key: "Name"}, {Title: "CRON", Key: "Cron"}, {Title: "LAST RUN", Key: "LastRun"}, {Title: "NEXT RUN", Key: "NextRun"},
		{Title: "STARTS", Key: "Starts", Elastic: true},
		{Title: "TIME ZONE", Key: "Timezone", Wide: true}, {Title: "OVERLAP", Key: "Overlap", Wide: true}, {Title: "MISSED", Key: "Missed", Wide: true},
		{Title: "RUNS", Key: "Runs", Wide: true}, {Title: "LABELS", Key: "Labels", Wide: true},
	}}
	for _, s := range all {
		spec := s.GetSpec()
		last := LastRun(s)
		t.Rows = append(t.Rows, output.Row{
			ID: spec.GetName(), Name: spec.GetName(), Object: s,
			Cells: []output.Cell{
				cell(spec.GetName()), cell(spec.GetCron()), {Text: runState(last, now), Colour: runColour(last)}, nextRun(s, now),
				cell(starts(spec)),
				cell(cmp.Or(spec.GetTimezone(), "UTC")), cell(specflags.Overlap(spec)), cell(specflags.Missed(spec)),
				cell(strconv.FormatUint(s.GetLastRun(), 10)), cell(strings.Join(sortedPairs(spec.GetLabels()), ",")),
			},
		})
	}
	return t
}

// LastRun returns the run of a schedule with the highest number, or nil if there is none.
func LastRun(s *warrenv1.Schedule) *warrenv1.ScheduleRun {
	if len(s.GetRuns()) == 0 {
		return nil
	}
	return slices.MaxFunc(s.GetRuns(), func(a, b *warrenv1.ScheduleRun) int { return cmp.Compare(a.GetNumber(), b.GetNumber()) })
}

// RunResult returns the state of a run as a word.
func RunResult(s warrenv1.ScheduleRunState) string { return texts.Enum(s) }

// runState describes the state of a run: Complete 3 hours ago.
func runState(r *warrenv1.ScheduleRun, now time.Time) string {
	if r == nil {
		return ""
	}
	said := capital(RunResult(r.GetState()))
	if code := r.GetExitCode(); code != 0 {
		said += fmt.Sprintf(" (exit code %d)", code)
	}
	since := r.GetEndedAt()
	for _, earlier := range []*timestamppb.Timestamp{r.GetStartedAt(), r.GetDueAt()} {
		if since == nil {
			since = earlier
		}
	}
	if ago := Ago(since, now); ago != "" {
		said += " " + ago
	}
	return said
}

func runColour(r *warrenv1.ScheduleRun) output.Colour {
	switch r.GetState() {
	case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE:
		return output.Good
	case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED:
		return output.Bad
	case warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED, warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED:
		return output.Warning
	}
	return 0
}

// nextRun returns a text that says when the next run starts: 2026-11-24 03:00 (in 5 hours).
func nextRun(s *warrenv1.Schedule, now time.Time) output.Cell {
	switch {
	case s.GetSpec().GetPaused():
		return output.Cell{Text: "paused", Colour: output.Warning}
	case s.GetNextAt() == nil:
		return cell("never")
	}
	return cell(moment(s.GetNextAt().AsTime().In(now.Location())) + " (" + until(s.GetNextAt().AsTime(), now) + ")")
}

// moment returns a time without its seconds, if they are 0.
func moment(t time.Time) string {
	if t.Second() != 0 {
		return t.Format("2006-01-02 15:04:05")
	}
	return t.Format("2006-01-02 15:04")
}

// This function returns the time from now until a later moment: "in 5 hours".
func until(t, now time.Time) string {
	if !t.After(now) {
		return "now"
	}
	return "in " + Lasting(t.Sub(now))
}

// starts describes what a schedule starts: the image of its jobs, or a backup.
func starts(spec *warrenv1.ScheduleSpec) string {
	switch {
	case spec.GetClusterBackup() != nil:
		return "backup of the cluster to " + spec.GetClusterBackup().GetTo()
	case spec.GetStackBackup() != nil:
		return "backup of stack " + spec.GetStackBackup().GetStack() + texts.WithPrefix(" to ", specs.BackupOf(spec).GetTo())
	case spec.GetRehearsal() != nil:
		return "rehearsal of stack " + spec.GetRehearsal().GetStack()
	case spec.GetVolumeBackup() != nil:
		return "backup of volume " + spec.GetVolumeBackup().GetVolume() + " to " + spec.GetVolumeBackup().GetBackup().GetTo()
	}
	return "job " + Image(spec.GetJob().GetTask().GetContainer().GetImage())
}

// ScheduleRuns returns the table of `schedule history`, with the newest run first.
func ScheduleRuns(s *warrenv1.Schedule, now time.Time) *output.Table {
	local := slices.ContainsFunc(s.GetRuns(), func(r *warrenv1.ScheduleRun) bool { return r.GetManager() != "" })
	t := &output.Table{Columns: []output.Column{
		{Title: "RUN", Key: "Run"}, {Title: "DUE", Key: "Due"}, {Title: "STARTED", Key: "Started"}, {Title: "DURATION", Key: "Duration"},
		{Title: "RESULT", Key: "Result"}, {Title: "EXIT CODE", Key: "ExitCode"}, {Title: "JOB OR FILE", Key: "Output"},
		{Title: "MESSAGE", Key: "Message", Elastic: true}, {Title: "BY", Key: "By", Wide: true}, {Title: "SIZE", Key: "Size", Wide: true},
		{Title: "ONLY ON", Key: "Manager", Wide: !local},
	}}
	runs := slices.SortedFunc(slices.Values(s.GetRuns()), func(a, b *warrenv1.ScheduleRun) int { return cmp.Compare(b.GetNumber(), a.GetNumber()) })
	at := func(t *timestamppb.Timestamp) output.Cell {
		if t == nil {
			return output.Cell{}
		}
		return cell(t.AsTime().In(now.Location()).Format("2006-01-02 15:04:05"))
	}
	for _, r := range runs {
		number, code, size := strconv.FormatUint(r.GetNumber(), 10), "", ""
		if r.GetServiceName() != "" && r.GetEndedAt() != nil && r.GetState() != warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_SKIPPED {
			code = strconv.FormatUint(uint64(r.GetExitCode()), 10)
		}
		if r.GetSizeBytes() > 0 {
			size = Memory(r.GetSizeBytes())
		}
		t.Rows = append(t.Rows, output.Row{
			ID: number, Name: number, Object: r,
			Cells: []output.Cell{
				cell(number), at(r.GetDueAt()), at(r.GetStartedAt()), cell(runTime(r, now)),
				{Text: capital(RunResult(r.GetState())), Colour: runColour(r)}, cell(code), cell(cmp.Or(r.GetBackupId(), r.GetFile(), r.GetServiceName())),
				cell(r.GetMessage()), cell(r.GetBy()), cell(size), cell(r.GetManager()),
			},
		})
	}
	return t
}

// runTime returns how long a run has taken, or how long it has been running.
func runTime(r *warrenv1.ScheduleRun, now time.Time) string {
	if r.GetStartedAt() == nil {
		return ""
	}
	end := now
	if r.GetEndedAt() != nil {
		end = r.GetEndedAt().AsTime()
	}
	precision := time.Second
	took := max(0, end.Sub(r.GetStartedAt().AsTime()))
	if took < 10*time.Second {
		precision = 100 * time.Millisecond
	}
	return took.Round(precision).String()
}

// Schedule describes a schedule in full. The parameter next contains its next times.
func Schedule(s *warrenv1.Schedule, next []time.Time, now time.Time) string {
	spec := s.GetSpec()
	p := &page{}
	p.say("Name", spec.GetName())
	p.say("Created", when(s.GetMeta().GetCreatedAt(), now))
	p.say("Written by", s.GetWrittenBy())
	p.say("Cron", spec.GetCron())
	p.say("Time zone", cmp.Or(spec.GetTimezone(), "UTC"))
	p.flag("Paused", spec.GetPaused())
	p.list("Next runs", NextRuns(next, now))
	p.say("Overlap", specflags.Overlap(spec))
	p.say("Missed runs", specflags.Missed(spec))
	p.say("Last run", runState(LastRun(s), now))
	p.say("Starts", starts(spec))
	if b := spec.GetStackBackup(); b != nil {
		within, daily, monthly := specs.KeptStackBackups(b)
		p.say("Keeps", fmt.Sprintf("all backups of %s, %d daily, %d monthly", times.FormatDuration(within), daily, monthly))
		p.say("Max pause", times.FormatDuration(specs.MaxPause(b)))
		for _, r := range slices.Backward(s.GetRuns()) {
			if r.GetBackupId() != "" {
				p.say("Last backup", r.GetBackupId()+" ("+Ago(r.GetStartedAt(), now)+")")
				break
			}
		}
	}
	p.pairs("Labels", spec.GetLabels())
	if spec.GetJob() != nil {
		p.fields(spec.GetJob())
	}
	return p.String()
}

// NextRuns describes the next times of a schedule, in its time zone, in UTC, and from now:
// "Tue 2026-11-24 03:00 CET, 02:00 UTC, in 5 hours".
func NextRuns(next []time.Time, now time.Time) (lines []string) {
	for _, t := range next {
		said := t.Format("Mon ") + moment(t) + t.Format(" MST")
		if utc := t.UTC(); t.Format("MST") != "UTC" {
			said += ", " + strings.TrimPrefix(moment(utc), t.Format(time.DateOnly)+" ") + " UTC"
		}
		lines = append(lines, said+", "+until(t, now))
	}
	return lines
}
