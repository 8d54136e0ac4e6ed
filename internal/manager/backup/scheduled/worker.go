package scheduled

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/loops/schedules"
	"github.com/cuemby/warren/internal/manager/rules/stopping"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxRunning limits how many backups are written at the same time. Each of them needs up to 128
	// MiB of memory for a moment, to derive the key from the passphrase.
	maxRunning = 2
	// The wait before a failed backup is tried again: its first value and its maximum. It doubles
	// with each failure.
	firstWait = time.Second
	lastWait  = 30 * time.Second
	// retryTime is how long a run repeats a failed backup, for example until a restarted node is
	// ready again.
	retryTime = 5 * time.Minute
	// maxStops is how many times a run may stop the tasks of a volume. A backup can fail again and
	// again, for example because the S3 server accepts no data. Without this limit, each attempt
	// would interrupt a service.
	maxStops = 2
	// writeWait is the wait before a result is proposed again.
	writeWait = time.Second
	// maxMessage limits the length of a run's message, in bytes.
	maxMessage = 1000
)

// Options configures a Worker. All fields are required.
type Options struct {
	Store    *state.Store
	Proposer state.Proposer
	// Secret returns one version of a secret's value.
	Secret func(s state.Snapshot, id string, version uint64) ([]byte, error)
	// The function Cluster writes a backup of the cluster's state.
	Cluster func(w io.Writer, s state.Snapshot) error
	// The function Volume reads the files of a volume. It calls `send` with the same messages that
	// the callers of BackUpVolume receive.
	Volume func(ctx context.Context, req *warrenv1.BackUpVolumeRequest, send func(*warrenv1.BackUpVolumeResponse) error) error
	// The function Stack makes one attempt to back up the stack of a schedule.
	Stack func(context.Context, *warrenv1.ScheduleSpec) (stacks.Result, error)
	// Rehearse tests the newest backup of a stack. It returns the id of the backup, and a note.
	Rehearse func(context.Context, *warrenv1.ScheduleSpec) (backup, note string, err error)
	// Manager returns the id of this manager.
	Manager func() string
	Logger  *slog.Logger
}

// Worker carries out runs.
type Worker struct {
	o     Options
	slots chan struct{} // one element for each backup that is being written
	// Tests replace these fields.
	open func(state.Snapshot, *warrenv1.ScheduledBackup) (target, error)
	work int // of deriving a key from the passphrase
}

// New returns a Worker.
func New(o Options) *Worker {
	w := &Worker{o: o, slots: make(chan struct{}, maxRunning), work: backupfile.DaemonWork}
	w.open = w.openTarget
	return w
}

// runKey identifies a run. The number of the run is not enough: if a schedule is deleted and
// created again, its runs have the same numbers as before.
type runKey struct {
	schedule string
	number   uint64
	started  int64
}

func keyOf(schedule *warrenv1.Schedule, run *warrenv1.ScheduleRun) runKey {
	return runKey{schedule.GetMeta().GetId(), run.GetNumber(), run.GetStartedAt().AsTime().UnixNano()}
}

// find returns the run, or nil if it is no longer in the state.
func (k runKey) find(s state.Snapshot) (*warrenv1.Schedule, *warrenv1.ScheduleRun) {
	schedule := s.Schedule(k.schedule)
	for _, run := range schedule.GetRuns() {
		if keyOf(schedule, run) == k {
			return schedule, run
		}
	}
	return nil, nil
}

func isRunning(run *warrenv1.ScheduleRun) bool {
	return run.GetState() == warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_RUNNING
}

// Run writes the backups of all runs that have started and not ended according to the state. It
// returns when ctx ends.
func (w *Worker) Run(ctx context.Context) error {
	var active sync.WaitGroup
	defer active.Wait()
	started := map[runKey]context.CancelFunc{}
	_, feed := w.o.Store.Watch()
	for {
		s := w.o.Store.Snapshot()
		for key, stop := range started {
			_, run := key.find(s)
			if isRunning(run) {
				continue
			}
			if run != nil { // the run has ended, or was stopped
				stop()
			}
			// If the schedule was deleted, the run continues, like a job.
			delete(started, key)
		}
		for schedule := range s.Schedules() {
			if schedule.GetSpec().GetJob() != nil {
				continue
			}
			for _, run := range schedule.GetRuns() {
				if key := keyOf(schedule, run); isRunning(run) && started[key] == nil {
					ctx, stop := context.WithCancel(ctx)
					started[key] = stop
					active.Go(func() {
						defer stop()
						switch {
						case schedule.GetSpec().GetRehearsal() != nil:
							w.rehearse(ctx, key, schedule)
						case schedule.GetSpec().GetStackBackup() != nil:
							w.backUpStack(ctx, key, schedule, run)
						default:
							w.carryOut(ctx, key, schedule, run)
						}
					})
				}
			}
		}
		for changed := false; !changed; {
			batch, err := feed.Next(ctx)
			if err != nil {
				return err
			}
			changed = batch.Reset || slices.ContainsFunc(batch.Changes, isSchedule)
		}
	}
}

func isSchedule(c state.Change) bool {
	_, before := c.Before.(*warrenv1.Schedule)
	_, after := c.After.(*warrenv1.Schedule)
	return before || after
}

// carryOut writes the backup of one run and records the result. If ctx ends first, it records
// nothing. The run has a slot only during an attempt, so a failing backup does not delay other
// backups.
func (w *Worker) carryOut(ctx context.Context, key runKey, schedule *warrenv1.Schedule, run *warrenv1.ScheduleRun) {
	logger := w.o.Logger.With("schedule", schedule.GetSpec().GetName(), "run", run.GetNumber())
	began, stops := time.Now(), 0
	data := run.GetDataId() // of the copy that earlier attempts tried to save, also those of earlier leaders
	// replaced stops the run if the volume has other data now, and reports this. Nobody expects that a
	// run which was due long ago stops a database that was just restored.
	replaced := func() bool {
		c := schedules.SavedCopy(w.o.Store.Snapshot(), schedule.GetSpec().GetVolumeBackup())
		if data = cmp.Or(data, c.GetDataId()); c == nil || c.GetDataId() == data {
			return false
		}
		w.record(ctx, key, func(run *warrenv1.ScheduleRun) {
			run.State, run.EndedAt = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_STOPPED, timestamppb.Now()
			run.Message = "volume " + c.GetVolumeName() + " was restored or replaced while the run waited"
		})
		return true
	}
	for wait := firstWait; ; wait = min(2*wait, lastWait) {
		queued := time.Now()
		select {
		case w.slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		began = began.Add(time.Since(queued)) // retryTime does not include the wait for a slot
		attempted := time.Now()
		if replaced() {
			<-w.slots
			return
		}
		saved, err := w.save(ctx, schedule, run)
		<-w.slots
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			logger.Info("saved a backup", "file", saved.file, "bytes", saved.size)
			w.record(ctx, key, func(run *warrenv1.ScheduleRun) {
				run.State, run.EndedAt = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_COMPLETE, timestamppb.Now()
				run.File, run.SizeBytes, run.Message = saved.file, saved.size, saved.note
				run.Node, run.DataId = w.o.Store.Snapshot().Hostname(saved.copy.GetNodeId()), saved.copy.GetDataId()
				run.Manager, run.Volume = saved.manager, saved.copy.GetVolumeName()
				if saved.written {
					// The start is the date of the backup, from which a restore computes the lost period.
					run.StartedAt = timestamppb.New(attempted)
				}
			})
			return
		}
		if replaced() { // the error is about the earlier copy, whose node may have been removed
			return
		}
		if schedules.SavedCopy(w.o.Store.Snapshot(), schedule.GetSpec().GetVolumeBackup()).GetHold() != nil ||
			errors.Is(err, stopping.ErrBusy) {
			// Another command, such as the backup of another schedule, works on the volume or on another member
			// of its service; or a migration runs. This can take hours, so retryTime does not include it.
			began = began.Add(time.Since(attempted) + wait)
		}
		if stopped := (*stoppedError)(nil); errors.As(err, &stopped) {
			stops++
		}
		if isFinal(err) || stops == maxStops || time.Since(began)+wait > retryTime {
			logger.Warn("could not save a backup", "error", err)
			w.record(ctx, key, func(run *warrenv1.ScheduleRun) {
				run.State, run.EndedAt = warrenv1.ScheduleRunState_SCHEDULE_RUN_STATE_FAILED, timestamppb.Now()
				run.Message = texts.Shorten(err.Error(), maxMessage)
			})
			return
		}
		w.record(ctx, key, func(run *warrenv1.ScheduleRun) {
			run.Message, run.DataId = texts.Shorten("trying again: "+err.Error(), maxMessage), data
		})
		if !times.Wait(ctx, wait) {
			return
		}
	}
}

// record changes a run in the state, unless it has ended. It tries again until it succeeds or ctx
// ends.
func (w *Worker) record(ctx context.Context, key runKey, change func(*warrenv1.ScheduleRun)) {
	for {
		schedule, run := key.find(w.o.Store.Snapshot())
		if !isRunning(run) {
			return
		}
		t := state.New(time.Now())
		state.Update(t, schedule, func(s *warrenv1.Schedule) {
			for _, run := range s.GetRuns() {
				if keyOf(s, run) == key {
					change(run)
				}
			}
		})
		refused, err := w.o.Proposer.Propose(ctx, t)
		if err == nil && refused == nil {
			return
		}
		if err == nil && !errors.Is(refused[0], state.ErrMalformed) {
			continue // the schedule has changed since the snapshot
		}
		if !times.Wait(ctx, writeWait) {
			return
		}
	}
}
