package progress

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
)

func TestPullProgressPrintedAtMostEveryTenSeconds(t *testing.T) {
	var seen bytes.Buffer
	pic, tr := newPicture(output.Stream{Writer: &seen}), NewTracker(web, Limits{}, epoch)
	show := func(at time.Duration, reason string) {
		m, culprit := because(told(preparing), preparing, reason, "")
		tr.Observe(m, culprit, epoch.Add(at))
		pic.draw([]*Tracker{tr}, epoch.Add(at))
	}
	for mb := range 450 {
		show(time.Duration(mb)*100*time.Millisecond, fmt.Sprintf("pulling %d.0 of 450.0 MB", mb))
	}
	show(45*time.Second, "the disk is full")
	want := `web: 0/1 running — web.1 on n2: pulling 0.0 of 450.0 MB
web: 0/1 running — web.1 on n2: pulling 100.0 of 450.0 MB
web: 0/1 running — web.1 on n2: pulling 300.0 of 450.0 MB
web: 0/1 running — web.1 on n2: the disk is full
`
	if seen.String() != want {
		t.Errorf("it has printed\n%s", seen.String())
	}
}

func TestRunningMigrationIsNeitherDoneNorStalled(t *testing.T) {
	tr := NewTracker(web, Limits{Monitor: time.Second, Stall: time.Minute}, epoch)
	m := told(running)
	m.Progress.RunsToEnd, m.Progress.Converged = true, false
	tr.Observe(m, nil, epoch)
	verdictIs(t, tr, time.Hour, Working)
	if got := tr.Counts(); !strings.HasPrefix(got, "0/1 complete") {
		t.Error(got)
	}
	m = told(complete)
	m.Progress.RunsToEnd, m.Progress.Converged = true, true
	tr.Observe(m, nil, epoch.Add(time.Hour))
	verdictIs(t, tr, time.Hour, Arrived)
}

func TestPacePrintsNewStatesAtOnce(t *testing.T) {
	var pace Pace
	for i, step := range []struct {
		at   time.Duration
		line string
		due  bool
	}{
		{0, "", false}, {0, "pulling 1 MB", true}, {9 * time.Second, "pulling 20 MB", false}, {10 * time.Second, "pulling 21 MB", true},
		{11 * time.Second, "unpacking", true}, {time.Minute, "unpacking", false},
	} {
		if got := pace.Due(step.line, epoch.Add(step.at)); got != step.due {
			t.Errorf("step %d: got %v", i, got)
		}
	}
}
