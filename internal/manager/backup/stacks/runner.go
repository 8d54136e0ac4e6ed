package stacks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var (
	// ErrNoStack is returned if the stack was removed.
	ErrNoStack = errors.New("the stack does not exist")
	// ErrRestored is returned if a restore has canceled the backup.
	ErrRestored = errors.New("a restore of the stack has canceled the backup")

	errRestoring = fmt.Errorf("the stack is being restored: %w", stopping.ErrBusy)
)

// Options configures a Runner. All fields are required.
type Options struct {
	Store *state.Store
	Sets  *sets.Store
	// Open opens a stream to the agent of a node.
	Open func(ctx context.Context, nodeID string, ask *warrenv1.OpenStream) (sets.Stream, error)
	// Secret returns one version of a secret's value.
	Secret func(s state.Snapshot, id string, version uint64) ([]byte, error)
	// ReadFiles reads large sent files from a node.
	ReadFiles func(context.Context, *warrenv1.PackedFiles, io.Writer) error
}

// Runner makes backups. Each stack has one backup or restore at a time, and never waits for other stacks.
type Runner struct {
	o Options

	mu      sync.Mutex
	turns   map[string]*turn  // by the name of the stack
	status  map[string]Status // by the name of the schedule
	changed chan struct{}     // closed and replaced when a status changes
}

// turn orders the operations of one stack.
type turn struct {
	lock      chan struct{}           // full during an operation
	cancel    context.CancelCauseFunc // of the last backup that has got the lock
	restoring bool
}

// Status describes the backups that this manager makes for a schedule.
type Status struct {
	Progress *warrenv1.BackupProgress // nil between attempts
	Last     *warrenv1.StackBackup
}

// Result is the result of one attempt.
type Result struct {
	Backup *warrenv1.StackBackup
	// Note says why outdated backups were not deleted, or is empty.
	Note string
	// Froze is set, also after an error, if the attempt may have frozen tasks.
	Froze bool
}

// Through returns Options.Open for an exchange.
func Through(x *relay.Exchange) func(context.Context, string, *warrenv1.OpenStream) (sets.Stream, error) {
	return func(ctx context.Context, nodeID string, ask *warrenv1.OpenStream) (sets.Stream, error) {
		return x.Open(ctx, nodeID, ask)
	}
}

// New returns a Runner.
func New(o Options) *Runner {
	return &Runner{o: o, turns: map[string]*turn{}, status: map[string]Status{}, changed: make(chan struct{})}
}

// withTurn calls f with the turn of a stack, under the mutex.
func (r *Runner) withTurn(stack string, f func(*turn)) *turn {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.turns[stack] == nil {
		r.turns[stack] = &turn{lock: make(chan struct{}, 1), cancel: func(error) {}}
	}
	f(r.turns[stack])
	return r.turns[stack]
}

// Reserve reserves a stack for a restore. It cancels a running backup, and waits for its end.
func (r *Runner) Reserve(ctx context.Context, stack string) (release func(), err error) {
	var taken bool
	t := r.withTurn(stack, func(t *turn) {
		taken, t.restoring = t.restoring, true
		t.cancel(ErrRestored)
	})
	if taken {
		return nil, refusal.NotPossible("stack %s is being restored already: wait for the end of that restore", stack)
	}
	end := func() { r.withTurn(stack, func(t *turn) { t.restoring = false }) }
	select {
	case t.lock <- struct{}{}:
		return sync.OnceFunc(func() { end(); <-t.lock }), nil
	case <-ctx.Done():
		end()
		return nil, context.Cause(ctx)
	}
}

// BackUp makes one attempt to back up the stack of a schedule. Its error is stopping.ErrBusy while another
// command works on the data.
func (r *Runner) BackUp(ctx context.Context, schedule *warrenv1.ScheduleSpec) (Result, error) {
	report := func(p *warrenv1.BackupProgress) { r.update(schedule, func(s *Status) { s.Progress = p }) }
	defer report(nil)
	result, err := r.BackUpFor(ctx, schedule, report)
	if err == nil {
		r.update(schedule, func(s *Status) { s.Last = result.Backup })
	}
	return result, err
}

// BackUpFor is like BackUp, but does not update the schedule's status. It is for backups outside
// the schedule's runs, such as the backup for the copy of a stack.
func (r *Runner) BackUpFor(ctx context.Context, schedule *warrenv1.ScheduleSpec, report func(*warrenv1.BackupProgress)) (Result, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stack := schedule.GetStackBackup().GetStack()
	t := r.withTurn(stack, func(*turn) {})
	if len(t.lock) > 0 {
		report(&warrenv1.BackupProgress{Activity: "waiting for another backup or a restore of the stack"})
	}
	select {
	case t.lock <- struct{}{}:
		defer func() { <-t.lock }()
	case <-ctx.Done():
		return Result{}, context.Cause(ctx)
	}
	var restoring bool
	if r.withTurn(stack, func(t *turn) { t.cancel, restoring = cancel, t.restoring }); restoring {
		return Result{}, errRestoring
	}
	a := &attempt{Options: r.o, schedule: schedule, stack: stack, report: report}
	a.parts, a.warnings = stackdata.Of(r.o.Store.Snapshot(), stack)
	a.parts = slices.DeleteFunc(a.parts, isSkipped)
	err := a.run(ctx)
	return a.result, err
}

func isSkipped(p stackdata.Part) bool {
	return p.GetMethod() == warrenv1.BackupMethod_BACKUP_METHOD_NONE
}

// BeforeRestore saves the files for which `replaced` reports true; nil selects all that backups contain. It
// leaves out the data of lost nodes. The caller must have reserved the stack, and stopped the writers.
func (r *Runner) BeforeRestore(ctx context.Context, schedule *warrenv1.ScheduleSpec, replaced func(stackdata.Part) bool,
	progress func(*warrenv1.BackupProgress),
) (*warrenv1.StackBackup, error) {
	s, stack := r.o.Store.Snapshot(), schedule.GetStackBackup().GetStack()
	a := &attempt{Options: r.o, schedule: schedule, stack: stack, report: progress, beforeRestore: true}
	all, _ := stackdata.Files(s, stack)
	for _, p := range all {
		switch {
		case replaced == nil && isSkipped(p), replaced != nil && !replaced(p):
		case stackdata.IsLost(s, p.NodeID):
			a.warnings = append(a.warnings, fmt.Sprintf("%s is left out: node %s is down", p, p.GetNode()))
		default:
			p.Method = warrenv1.BackupMethod_BACKUP_METHOD_STOPPED
			a.parts = append(a.parts, p)
		}
	}
	err := a.run(ctx)
	return a.result.Backup, err
}

// Status returns the status of a schedule, and a channel that is closed when it may have changed.
func (r *Runner) Status(schedule string) (Status, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status[schedule], r.changed
}

func (r *Runner) update(schedule *warrenv1.ScheduleSpec, change func(*Status)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	status := r.status[schedule.GetName()]
	change(&status)
	r.status[schedule.GetName()] = status
	close(r.changed)
	r.changed = make(chan struct{})
}
