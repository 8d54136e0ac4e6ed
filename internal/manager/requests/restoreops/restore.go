package restoreops

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"
	"sync"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests/imageops"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Handler restores stacks.
type Handler struct {
	Finisher
	Stacks *stackops.Handler
	Images *imageops.Handler
	Runner Runner
}

// Runner makes the backups of stacks. stacks.Runner implements it.
type Runner interface {
	Reserve(ctx context.Context, stack string) (release func(), err error)
	BeforeRestore(context.Context, *warrenv1.ScheduleSpec, func(stackdata.Part) bool, func(*warrenv1.BackupProgress)) (*warrenv1.StackBackup, error)
}

// Backup is the backup that a user has chosen.
type Backup struct {
	Reader
	Record *warrenv1.StackBackup
	// Earlier yields the older backups, newest first.
	Earlier  iter.Seq[*warrenv1.StackBackup]
	Source   *warrenv1.BackupSource
	Warnings []string
	// Serve lets the agent at the other end of a stream read a repository.
	Serve func(context.Context, *relay.Stream, *warrenv1.RepositoryAccess) Reports
}

// Stored returns the Backup for one in a target.
func Stored(b *sets.Backup) *Backup {
	return &Backup{
		Reader: b, Record: b.Record, Earlier: b.Earlier, Source: b.Source, Warnings: b.Warnings,
		Serve: func(ctx context.Context, to *relay.Stream, repository *warrenv1.RepositoryAccess) Reports {
			return b.Serve(ctx, to, repository)
		},
	}
}

// Reader reads the files of a backup.
type Reader interface {
	Content(context.Context) ([]byte, error)
	Blob(ctx context.Context, digest string) (io.ReadCloser, error)
	Repository(context.Context, *warrenv1.BackupPart) (*warrenv1.RepositoryAccess, error)
}

// restore is one call of Restore.
type restore struct {
	*Handler
	req       *warrenv1.RestoreStackRequest
	backup    *Backup
	id, stack string
	saved     *stackops.Saved
	copy      *copying // nil unless the stack is a copy
	// programs are the services and scheduled jobs that the stack has after the restore.
	programs []*warrenv1.ServiceSpec
	targets  []*target
	// lost are the copies on nodes that are down which no task uses after the restore.
	lost   []*warrenv1.VolumeCopy
	result *warrenv1.RestoreStackResponse
	// existed is false if the stack has no deploy after the commit, and disappears with the restore.
	existed bool

	mu       sync.Mutex // guards the following fields while nodes stage data
	warnings []string
	send     func(*warrenv1.RestoreStackResponse) error
	done     map[*warrenv1.BackupPart]int64 // staged bytes
}

// wholeStack reports whether the restore stops all tasks of the stack. The method `deploys` reports
// whether the restore also replaces the stack's services.
func (r *restore) wholeStack() bool { return r.req.GetVolume() == "" }
func (r *restore) deploys() bool    { return r.wholeStack() && !r.req.GetDataOnly() }

func (r *restore) warn(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.warnings, text) {
		r.warnings = append(r.warnings, text)
	}
}

// report sends progress. If the user has left, the context of the call ends.
func (r *restore) report(p *warrenv1.BackupProgress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.send(&warrenv1.RestoreStackResponse{Progress: p})
}

// Restore answers a call of RestoreStack.
func (h *Handler) Restore(ctx context.Context, req *warrenv1.RestoreStackRequest, b *Backup, send func(*warrenv1.RestoreStackResponse) error) error {
	return h.newRestore(req, b, send).all(ctx)
}

func (h *Handler) newRestore(req *warrenv1.RestoreStackRequest, b *Backup, send func(*warrenv1.RestoreStackResponse) error) *restore {
	return &restore{Handler: h, req: req, backup: b, id: id.New(), stack: req.GetStack(), send: send, warnings: slices.Clone(b.Warnings)}
}

// all does all steps of the restore.
func (r *restore) all(ctx context.Context) error {
	first, err := r.check(ctx)
	if err != nil {
		return err
	}
	if err := r.send(first); err != nil || r.req.GetDryRun() {
		return err
	}
	release, err := r.Runner.Reserve(ctx, r.stack)
	if err != nil {
		return err
	}
	defer release()
	undo, err := r.run(ctx, first.GetReplaces() && !r.req.GetNoBackup())
	if err != nil {
		// If this fails, the manager is no longer the leader, and the next one repeats it.
		_ = r.abandon(context.WithoutCancel(ctx), r.stack, r.id)
		return err
	}
	if first.GetReplaces() {
		r.report(&warrenv1.BackupProgress{Activity: "replacing the data"})
	}
	if err := r.awaitEnd(ctx); err != nil {
		return err
	}
	r.result.Done, r.result.UndoBackup, r.result.Warnings = true, undo, r.warnings[len(first.GetWarnings()):]
	return r.send(r.result)
}

// run does all steps up to the commit. It returns the id of the backup with the replaced data.
func (r *restore) run(ctx context.Context, backUp bool) (undo string, err error) {
	if err := r.begin(context.WithoutCancel(ctx)); err != nil {
		return "", err
	}
	if err := r.stage(ctx); err != nil {
		return "", err
	}
	if r.deploys() {
		if err := r.upload(ctx, r.saved); err != nil {
			return "", err
		}
	}
	if len(tasksOf(r.Write.Store.Snapshot(), r.stack)) > 0 {
		r.report(&warrenv1.BackupProgress{Activity: "stopping the tasks"})
	}
	err = r.await(ctx, func(state.Snapshot) (bool, error) {
		running, err := r.stop(ctx)
		return running == 0, err
	})
	if err == nil && backUp {
		undo, err = r.backUp(ctx)
	}
	if err == nil && r.deploys() {
		err = r.upload(ctx, r.saved) // uploads expire, and the backup may have taken long
	}
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return "", err
	}
	return undo, r.commit(context.WithoutCancel(ctx), false)
}

// undoSchedule returns the schedule whose target receives the replaced data.
func (r *restore) undoSchedule(s state.Snapshot) (*warrenv1.ScheduleSpec, error) {
	all := stackdata.Schedules(s, r.stack)
	if len(all) == 0 && s.Stack(r.stack) == nil {
		return nil, refusal.NotPossible("the restore would replace volumes that stack %s has left (`warrenctl volume ls`): "+
			"save those that you need with `warrenctl volume backup NAME FILE`, and add --no-backup", r.stack)
	}
	if len(all) == 0 {
		return nil, refusal.NotPossible("stack %s has no target for a backup of what the restore replaces: "+
			"set one with `warrenctl stack backup %[1]s --to TARGET`, or add --no-backup", r.stack)
	}
	return all[max(0, slices.Index(all, s.Schedule(r.backup.Record.GetSchedule())))].GetSpec(), nil
}

// backUp saves what the restore replaces.
func (r *restore) backUp(ctx context.Context) (string, error) {
	s := r.Write.Store.Snapshot()
	schedule, err := r.undoSchedule(s)
	if err != nil {
		return "", err
	}
	undo, err := r.Runner.BeforeRestore(ctx, schedule, func(p stackdata.Part) bool {
		// Do not rely on to.replaces: a copy that was empty at the start of the restore may have
		// received data since then.
		return slices.ContainsFunc(r.targets, func(to *target) bool { return to.present.GetNodeId() == p.NodeID && to.isIn(s, p.BackupPart) })
	}, func(p *warrenv1.BackupProgress) {
		r.report(&warrenv1.BackupProgress{Activity: "backing up the present data", DoneBytes: p.GetDoneBytes(), TotalBytes: p.GetTotalBytes()})
	})
	covered := slices.Concat(undo.GetParts(), undo.GetAbsent())
	for _, to := range r.targets {
		saved := slices.ContainsFunc(covered, func(p *warrenv1.BackupPart) bool { return to.isIn(s, p) })
		if err == nil && to.replaces && !saved {
			err = fmt.Errorf("it lacks %s%s", to, texts.WithPrefix(": ", strings.Join(undo.GetWarnings(), "; ")))
		}
	}
	if err != nil {
		return "", refusal.NotPossible("nothing was restored, because the backup of the present data has failed: %v; "+
			"to restore without this backup, add --no-backup", err)
	}
	if len(undo.GetParts()) == 0 && len(undo.GetAbsent()) > 0 && !r.deploys() {
		return "", nil // there is nothing to return to
	}
	return undo.GetId(), nil
}

// awaitEnd waits until the Finisher has completed the restore, or has found a problem.
func (r *restore) awaitEnd(ctx context.Context) error {
	return r.await(ctx, func(s state.Snapshot) (bool, error) {
		stack := s.Stack(r.stack)
		if r.existed && (stack == nil || stack.GetRemoving()) {
			return false, refusal.Errorf(refusal.Changed, "stack %s was removed during its restore", r.stack)
		}
		if problem := stack.GetRestore().GetProblem(); problem != "" {
			return false, refusal.NotPossible("the restore is incomplete, so the tasks stay stopped: %s; %s",
				problem, condition.RestoreRemedy(r.stack))
		}
		return stack.GetRestore().GetId() != r.id, nil
	})
}
