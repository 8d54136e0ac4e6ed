package stacks

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/backup/content"
	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// During the pause, the nodes copy the files that have changed since the start of the last
	// round of preparation. So a shorter round means a shorter pause. A round that took longer than
	// shortRound is repeated, as long as each round takes at most half as long as the previous one.
	shortRound = time.Second
	maxRounds  = 4
	// stallTime ends a backup without any progress, which would block all later runs.
	stallTime = time.Hour
	// maxOpening is how many repositories are opened at the same time.
	maxOpening = 4
)

var errDataChanged = errors.New("the stack's volumes or folders have changed during the backup")

// attempt is one attempt to back up a stack.
type attempt struct {
	Options
	schedule      *warrenv1.ScheduleSpec
	stack         string
	beforeRestore bool
	parts         []stackdata.Part
	warnings      []string
	nodes         []*node
	result        Result

	mu     sync.Mutex // for calls of report, and the progress of the nodes
	report func(*warrenv1.BackupProgress)
	stall  *time.Timer
}

// run makes the backup. It ends as soon as the state shows that the backup cannot succeed.
func (a *attempt) run(ctx context.Context) error {
	if err := a.check(a.Store.Snapshot()); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go a.watch(ctx, cancel)
	a.stall = time.AfterFunc(stallTime, func() {
		cancel(targets.Finalf("the backup has made no progress for an hour: check the backup commands, the disks and the target"))
	})
	defer a.stall.Stop()
	if err := a.save(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

func (a *attempt) save(ctx context.Context) error {
	a.announce("opening the repositories")
	w, err := a.Sets.Begin(ctx, a.schedule)
	if err != nil {
		return err
	}
	defer w.Close()
	defer a.disconnect()
	b := &warrenv1.StackBackup{Stack: a.stack, Schedule: a.schedule.GetName(), BeforeRestore: a.beforeRestore}
	if b.Id, err = a.connect(ctx, w); err != nil {
		return err
	}
	moment, err := a.capture(ctx, b)
	if err != nil {
		return err
	}
	if err := a.step(ctx, warrenv1.BackupStep_BACKUP_STEP_UPLOAD, "uploading"); err != nil {
		return err
	}
	for _, n := range a.nodes {
		warnings, err := n.takeResults()
		if err != nil {
			return err
		}
		a.warnings = append(a.warnings, warnings...)
		for i, result := range n.last.GetResults() {
			if result.GetAbsent() {
				b.Absent = append(b.Absent, n.parts[i].BackupPart)
			}
		}
	}
	for _, p := range a.parts {
		if !isSkipped(p) {
			b.Parts = append(b.Parts, p.BackupPart)
		}
	}
	a.announce("saving the deploy and its secrets")
	if err := a.saveContent(ctx, w, moment, b); err != nil {
		return err
	}
	// Check the state again, because `watch` may not have noticed the takeover of a mirrored volume
	// yet. After a takeover, the former writer may have saved outdated files.
	if err := cmp.Or(context.Cause(ctx), a.check(a.Store.Snapshot())); err != nil {
		return err
	}
	b.Warnings = append(emptied(a.parts, w.Latest()), a.warnings...)
	if a.result.Note, err = w.Commit(ctx, b); err == nil {
		a.result.Backup = b
	}
	return err
}

// emptied returns a warning for each volume that has lost its data since the previous backup.
func emptied(parts []stackdata.Part, previous *warrenv1.StackBackup) (warnings []string) {
	for _, p := range parts {
		for _, old := range previous.GetParts() {
			if p.GetBeganEmpty() && old.GetRepository() == p.GetRepository() && old.GetDataId() != p.GetDataId() {
				warnings = append(warnings, fmt.Sprintf("%s began again empty: backup %s has its earlier data", p, previous.GetId()))
			}
		}
	}
	return warnings
}

// capture lets all nodes capture their data at one moment, and returns the state at this moment.
func (a *attempt) capture(ctx context.Context, b *warrenv1.StackBackup) (moment state.Snapshot, err error) {
	var last time.Duration
	for round := range maxRounds {
		began := time.Now()
		if err := a.step(ctx, warrenv1.BackupStep_BACKUP_STEP_PREPARE, "updating the local copies"); err != nil {
			return moment, err
		}
		took := time.Since(began)
		if took < shortRound || round > 0 && took > last/2 {
			break
		}
		last = took
	}
	if !a.hasAllData(a.Store.Snapshot()) {
		return moment, errDataChanged
	}
	// These two steps report no progress, because a slow client would lengthen the pause.
	a.announce("capturing the data")
	a.result.Froze = true
	if err := a.step(ctx, warrenv1.BackupStep_BACKUP_STEP_FREEZE, ""); err != nil {
		return moment, err
	}
	moment, b.At = a.Store.Snapshot(), timestamppb.Now()
	if err := a.step(ctx, warrenv1.BackupStep_BACKUP_STEP_CAPTURE, ""); err != nil {
		return moment, err
	}
	var pause time.Duration
	for _, n := range a.nodes {
		pause = max(pause, n.last.GetPause().AsDuration())
	}
	b.Pause, b.Deploy = durationpb.New(pause), moment.Stack(a.stack).GetDeploy()
	if !a.hasAllData(moment) {
		return moment, errDataChanged
	}
	return moment, nil
}

// hasAllData reports whether the backup contains all data that the stack has in the state s.
func (a *attempt) hasAllData(s state.Snapshot) bool {
	now, _ := stackdata.Of(s, a.stack)
	return a.beforeRestore || slices.EqualFunc(slices.DeleteFunc(now, isSkipped), a.parts, func(p, q stackdata.Part) bool {
		return p.NodeID == q.NodeID && p.String() == q.String()
	})
}

// saveContent saves the deploy, the secrets and the sent files that the stack has in the state s.
func (a *attempt) saveContent(ctx context.Context, w *sets.Writer, s state.Snapshot, b *warrenv1.StackBackup) error {
	saved, err := content.Capture(s, a.stack, a.schedule, a.Secret)
	if err != nil {
		return err
	}
	a.warnings, b.Blobs = append(a.warnings, saved.Warnings...), map[string]string{}
	for _, files := range saved.Blobs {
		name, err := w.PutBlob(ctx, files.GetBlobDigest(), func(to io.Writer) error { return a.ReadFiles(ctx, files, to) })
		switch {
		case err == nil:
			b.Blobs[files.GetBlobDigest()] = name
		case a.beforeRestore: // the restore may be the remedy for lost files
			a.warnings = append(a.warnings, fmt.Sprintf("large files of the deploy are left out: %v", err))
		default:
			return fmt.Errorf("save the large files of the deploy: %w; if no node has them, deploy the stack again", err)
		}
	}
	b.Content, err = w.PutContent(ctx, saved.JSON)
	return err
}

// keepCopies returns how long the nodes keep their local copies: until the stack's schedules have missed
// two runs, and a day more. For rare backups, the copies would only waste room.
func keepCopies(s state.Snapshot, stack string, now time.Time) (keep time.Duration) {
	if len(stackdata.Schedules(s, stack)) == 0 {
		return 0 // the backup is only for a copy of the stack
	}
	for _, schedule := range stackdata.Schedules(s, stack) {
		due, err := cron.Parse(schedule.GetSpec().GetCron(), schedule.GetSpec().GetTimezone())
		if err == nil && !schedule.GetSpec().GetPaused() {
			next := due.Next(now, now)
			keep = max(keep, due.Next(next, next).Sub(now))
		}
	}
	return min(keep, 14*24*time.Hour) + 24*time.Hour
}

// connect opens the repositories, and a stream to each node. It returns the id of the backup.
func (a *attempt) connect(ctx context.Context, w *sets.Writer) (id string, err error) {
	a.nodes = byNode(a.parts)
	opening, opens := errgroup.WithContext(ctx)
	opening.SetLimit(maxOpening)
	for _, n := range a.nodes {
		for _, p := range n.purpose.GetParts() {
			opening.Go(func() (err error) {
				p.Repository, err = w.Repository(opens, p.GetRepository().GetName())
				return err
			})
		}
	}
	if err := opening.Wait(); err != nil {
		return "", err
	}
	id = sets.NewID(time.Now())
	keep := keepCopies(a.Store.Snapshot(), a.stack, time.Now())
	for _, n := range a.nodes {
		n.purpose.BackupId, n.purpose.BeforeRestore = id, a.beforeRestore
		n.purpose.MaxPause, n.purpose.KeepCopies = durationpb.New(specs.MaxPause(a.schedule.GetStackBackup())), durationpb.New(keep)
		if err := n.open(ctx, a.Options); err != nil {
			return "", err
		}
		var access []*warrenv1.RepositoryAccess
		for _, p := range n.purpose.GetParts() {
			access = append(access, p.GetRepository())
		}
		n.session = w.Serve(ctx, n.stream, access...)
	}
	return id, nil
}

// disconnect ends the streams. The nodes then thaw the tasks that are still frozen.
func (a *attempt) disconnect() {
	var closing sync.WaitGroup
	for _, n := range a.nodes {
		if n.session != nil {
			closing.Go(n.session.Close)
		}
	}
	closing.Wait()
}
