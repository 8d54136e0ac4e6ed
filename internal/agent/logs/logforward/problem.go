package logforward

import (
	"cmp"
	"errors"
	"log/slog"
	"time"

	"github.com/cuemby/warren/internal/texts"
)

const (
	// longestError limits the error in a task's status, in bytes.
	longestError = 300
	// lossTime is how long the status of a task reports that its receiver has missed lines.
	lossTime = 5 * time.Minute
	// delayTime is how long the status reports that a task has exceeded its rate of lines.
	delayTime = 10 * time.Second
)

// problems are the reasons why a receiver does not have all the output of a task. The first one that is
// set is reported in the task's status. All managers store each report, so the texts contain no counts,
// and stay the same while a problem lasts.
type problems struct {
	waiting string  // why nothing can be sent
	loss    passing // why lines are missing
	delay   passing // why lines arrive late
	// losing is set if the node has deleted output that the receiver did not have, since the receiver is
	// away. lossReported is set if `waiting` says so.
	losing, lossReported bool
	stalled              bool // `waiting` is about a stallError
	reported             string
}

// passing is a problem that ends if it does not occur again for a while.
type passing struct {
	text  string
	until time.Time
	timer *time.Timer
}

// stallError says that a receiver needs too long. The error with which the try ends replaces it.
type stallError struct{ error }

// wait records that the output cannot be sent. It reports only the first error, and when output is lost.
func (f *feed) wait(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	_, stalled := errors.AsType[stallError](err)
	if f.waiting != "" && f.losing == f.lossReported && (stalled || !f.stalled) {
		return
	}
	f.stalled = stalled
	f.waiting = "cannot send the output to its receiver: " + texts.Head(err.Error(), longestError)
	if f.losing {
		f.waiting += "; the oldest output is lost, because the task's log files are full"
	}
	f.log().Warn("the output of a task waits on this node", slog.Any("error", err), answerOf(err, f.record), slog.Any("losing", f.losing))
	f.lossReported = f.losing
	f.reportProblem()
}

// resume records that the receiver has got output. The caller holds f.mu.
func (f *feed) resume() {
	if f.losing = false; f.waiting != "" {
		f.log().Info("the receiver of a task's output can be reached again")
		f.waiting = ""
		f.reportProblem()
	}
}

// occurs reports a problem until it has not occurred for the time d. The caller holds f.mu.
func (f *feed) occurs(p *passing, d time.Duration, problem error) {
	if p.until = time.Now().Add(d); p.text != "" {
		p.timer.Reset(d)
		return
	}
	f.log().Warn("the receiver of a task's output misses lines, or gets them late", slog.Any("error", problem), answerOf(problem, f.record))
	p.text = texts.Head(problem.Error(), longestError)
	p.timer = time.AfterFunc(d, func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if !time.Now().Before(p.until) {
			p.text = ""
			f.reportProblem()
		}
	})
	f.reportProblem()
}

// reportProblem updates the task's status. The caller holds f.mu.
func (f *feed) reportProblem() {
	problem := cmp.Or(f.waiting, f.loss.text, f.delay.text)
	if problem == f.reported {
		return
	}
	f.reported = problem
	if report := f.report.Load(); report != nil {
		(*report)(f.task, problem)
	}
}
