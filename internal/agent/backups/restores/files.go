package restores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/backups/resticunit"
	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/agent/volumes/archive"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// releaseTimeout limits the wait for programs that still use the data.
	releaseTimeout = 30 * time.Second
	// Sweep deletes staged files after keepStaged, or already after keepDespiteBackup if a backup
	// of the same data starts. Such a backup usually means that the restore was abandoned. But the
	// backup may belong to another stack that shares the data, so the files are not deleted at
	// once.
	keepDespiteBackup = time.Hour
	keepStaged        = 7 * 24 * time.Hour
)

// Mirrors are the node's mirrored volumes. mirrors.Client implements it.
type Mirrors interface {
	Use(ctx context.Context, id string, f func(ctx context.Context, dir string) error) error
	Stage(ctx context.Context, s volumes.Staging, step volumes.StagingStep) error
}

// Tasks are the node's tasks. supervisor.Supervisor implements it.
type Tasks interface {
	AwaitLostWriters(ctx context.Context, path string) error
}

// Server serves the streams of restores.
type Server struct {
	Restic   *resticunit.Runner
	Volumes  *volumes.Store
	Mirrors  Mirrors
	Tasks    Tasks
	Commands Commands

	locks sync.Map // by Staging.Dir
}

// target is the staging of one volume or folder. Its lock is held during all steps.
type target struct {
	volumes.Staging
	*sync.Mutex
	mirrors Mirrors // nil unless the volume is mirrored
}

func (s *Server) targetAt(staging volumes.Staging) *target {
	lock, _ := s.locks.LoadOrStore(staging.Dir, new(sync.Mutex))
	return &target{Staging: staging, Mutex: lock.(*sync.Mutex)}
}

func (s *Server) target(restore string, data *warrenv1.NodeData) *target {
	t := s.targetAt(volumes.Staging{Restore: restore, VolumeID: data.GetVolume().GetMeta().GetId(), Dir: s.Volumes.StagingDir(data)})
	if data.GetVolume().GetSpec().GetMirrored() {
		t.mirrors = s.Mirrors
	}
	return t
}

func (t *target) do(ctx context.Context, step volumes.StagingStep) error {
	if t.mirrors != nil {
		return t.mirrors.Stage(ctx, t.Staging, step)
	}
	return t.Do(ctx, step)
}

// use sets the paths in t.Staging, and calls f. The paths of a mirrored volume are valid only under
// a lease, which is held until f returns.
func (s *Server) use(ctx context.Context, t *target, data *warrenv1.NodeData, f func(context.Context) error) (err error) {
	if t.mirrors != nil {
		return t.mirrors.Use(ctx, t.VolumeID, func(ctx context.Context, dir string) error {
			t.Staging = volumes.OwnDisk{Data: dir}.Staging(t.Staging)
			return f(ctx)
		})
	}
	if t.Staging, err = s.Volumes.Staging(t.Restore, data); err != nil {
		return err
	}
	return f(ctx)
}

// Stage writes new files beside the present ones. After a failure, it deletes them.
func (s *Server) Stage(ctx context.Context, p *warrenv1.StageRestorePurpose, stream resticunit.Stream) error {
	link := s.Restic.Connect(ctx, stream)
	defer link.Close()
	t := s.target(p.GetRestoreId(), p.GetData())
	t.Lock()
	defer t.Unlock()
	if err := context.Cause(ctx); err != nil {
		return err // the files of a later restore may be there now
	}
	s.Sweep(ctx, nil)
	err := s.use(ctx, t, p.GetData(), func(ctx context.Context) error {
		t.OnlyIfEmpty, t.Unwritten = t.OnlyIfEmpty || p.GetOnlyIfEmpty(), p.GetUnwritten()
		err := t.do(ctx, volumes.StagingBegin)
		if err == nil && p.GetRepository() != nil {
			err = t.download(ctx, link, p)
		} else if err == nil {
			err = s.fill(ctx, t, p.GetFromVolumeId())
		}
		if err == nil {
			err = cmp.Or(t.checkKeptFree(p), t.wrapFile(p.GetData().GetVolume().GetSpec().GetFolder()))
		}
		if err != nil {
			return err
		}
		return t.do(ctx, volumes.StagingSeal)
	})
	if err == nil {
		err = link.Report(&warrenv1.BackupReport{Done: true})
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		s.tidy(ctx, t, volumes.StagingDiscard)
	}
	return err
}

// download restores the snapshot into the staging folder. It checks the free space while restic
// writes. The required space is unknown in advance, because a snapshot does not record which files
// are sparse.
func (t *target) download(ctx context.Context, link *resticunit.Link, p *warrenv1.StageRestorePurpose) error {
	from := p.GetRepository()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	disk, remedy := t.Files(), "free some space on the node"
	if t.mirrors != nil { // see OwnDisk.UsedBytes
		disk, remedy = filepath.Dir(t.Data), "enlarge the volume with `warrenctl volume mirror NAME --size SIZE`"
	}
	full := fmt.Errorf("there is no room for the restored files beside the present ones: %s", remedy)
	_, err := link.Run(ctx, resticunit.Job{
		Repository: from, Source: t.Files(), Writable: true, Mirrored: t.mirrors != nil,
		// If a file was saved on a node without SELinux, restic would try to remove the SELinux
		// label from the restored file. A node with SELinux refuses that.
		Args: []string{"restore", "--no-lock", "--sparse", "--exclude-xattr=security.selinux", "--target", resticunit.Data, "--", from.GetSnapshot()},
		Progress: func(done, total int64) {
			if err := t.checkKeptFree(p); err != nil {
				cancel(err)
			} else if archive.LacksRoom(disk, done) {
				cancel(full)
			}
			_ = link.Report(&warrenv1.BackupReport{DoneBytes: done, TotalBytes: total}) // Run notices the end of the stream
		},
		FileError: func(path, message string) { // restic would try all other files first
			if archive.LacksRoom(disk, math.MaxInt64) {
				cancel(full)
			}
			cancel(fmt.Errorf("restore %.200q: %.500q; if the target has damaged data, choose an older backup, "+
				"and give the stack a new target", path, message))
		},
	})
	return err
}

func (s *Server) fill(ctx context.Context, t *target, fromVolume string) (err error) {
	if fromVolume != "" {
		if t.From, err = s.Volumes.CheckNamed(fromVolume); t.From == "" || s.Volumes.NodePath(fromVolume) != "" {
			return cmp.Or(err, errors.New("the node lacks the volume that the restore command has filled: run the restore again"))
		}
		if err := await(ctx, s.Volumes.AwaitUnused, fromVolume); err != nil {
			return err
		}
	}
	return t.do(ctx, volumes.StagingFill)
}

func await(ctx context.Context, released func(context.Context, string) error, what string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, releaseTimeout, errors.New("a task on the node still uses the data"))
	defer cancel()
	return released(ctx, what)
}

// Finish replaces the present files by the staged ones, or discards those. The leader can repeat it.
func (s *Server) Finish(ctx context.Context, p *warrenv1.FinishRestorePurpose, stream resticunit.Stream) (err error) {
	for _, data := range p.GetData() {
		t := s.target(p.GetRestoreId(), data)
		t.Lock()
		if p.GetDiscard() {
			err = errors.Join(err, t.do(ctx, volumes.StagingDiscard))
		} else {
			err = errors.Join(err, s.use(ctx, t, data, func(ctx context.Context) error { return s.exchange(ctx, t, data) }))
		}
		go func() { // the tasks need not wait until the old files are deleted
			defer t.Unlock()
			s.tidy(context.WithoutCancel(ctx), t, volumes.StagingSweep)
		}()
	}
	if err != nil {
		return err
	}
	return stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Backup{Backup: &warrenv1.BackupReport{Done: true}}})
}

func (s *Server) exchange(ctx context.Context, t *target, data *warrenv1.NodeData) error {
	if t.mirrors != nil { // Use has waited for lost tasks
		return t.do(ctx, volumes.StagingFinish)
	}
	if pending, err := t.Pending(); !pending {
		return err
	}
	err := await(ctx, s.Volumes.AwaitUnused, t.VolumeID)
	if err == nil && t.AtNodePath {
		err = await(ctx, s.Tasks.AwaitLostWriters, cmp.Or(data.GetNodePath(), t.Data))
	}
	if err := cmp.Or(err, context.Cause(ctx)); err != nil {
		return err
	}
	return s.Volumes.FinishStaging(ctx, t.Staging, data.GetVolume())
}

// Sweep deletes the leftover files of earlier restores, in the background. `backup` is the backup
// that is starting, or nil.
func (s *Server) Sweep(ctx context.Context, backup *warrenv1.BackUpPurpose) {
	if backup.GetBeforeRestore() {
		return
	}
	targets := map[string]*target{}
	for _, staging := range s.Volumes.ListStagings() {
		staging.Abandoned = time.Now().Add(-keepStaged)
		targets[staging.Dir] = s.targetAt(staging)
	}
	for _, part := range backup.GetParts() {
		if t := s.target("", part.GetData()); t.mirrors != nil || targets[t.Dir] != nil {
			t.Abandoned, targets[t.Dir] = time.Now().Add(-keepDespiteBackup), t
		}
	}
	for _, t := range targets {
		if t.TryLock() {
			go func() {
				defer t.Unlock()
				s.tidy(context.WithoutCancel(ctx), t, volumes.StagingSweep)
			}()
		}
	}
}

func (s *Server) tidy(ctx context.Context, t *target, step volumes.StagingStep) {
	if err := t.do(ctx, step); err != nil {
		s.Volumes.Logger.Warn("cannot delete what a restore may have left; the next backup tries again", "volume", t.VolumeID, "error", err)
	}
}
