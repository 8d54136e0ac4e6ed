package restoreops

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/manager/backup/content"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// mirrorTimeout limits the wait for a mirrored volume that the restore has created.
const mirrorTimeout = 2 * time.Minute

// stage writes the data of the backup beside the present data. The nodes work at the same time, each on
// one part after the other.
func (r *restore) stage(ctx context.Context) error {
	r.done = map[*warrenv1.BackupPart]int64{}
	staging, ctx := errgroup.WithContext(ctx)
	turns := map[string]*sync.Mutex{}
	for part, targets := range r.parts() {
		turn := cmp.Or(turns[targets[0].GetNodeId()], &sync.Mutex{})
		turns[targets[0].GetNodeId()] = turn
		staging.Go(func() error {
			turn.Lock()
			defer turn.Unlock()
			repository, err := r.backup.Repository(ctx, part)
			if err != nil {
				return err
			}
			repository.TemporaryCache = r.copy != nil // a cache would hide damage, and outlive the copy
			r.progress(part, 0)
			if part.GetMethod() == byCommand {
				return r.load(ctx, part, targets, repository)
			}
			return r.stageTarget(ctx, targets[0], &warrenv1.StageRestorePurpose{Repository: repository, Unwritten: part.GetUnwritten()})
		})
	}
	return staging.Wait()
}

func (r *restore) stageTarget(ctx context.Context, to *target, purpose *warrenv1.StageRestorePurpose) error {
	limited, cancel := context.WithTimeoutCause(ctx, mirrorTimeout,
		refusal.Errorf(refusal.Away, "mirrored %s is not ready: `warrenctl cluster check` shows problems of the nodes", to))
	defer cancel()
	err := r.await(limited, func(s state.Snapshot) (bool, error) {
		m := mirroring.Named(s, to.name)
		return m == nil || mirrorwire.Volume(m).Home() != "", nil
	})
	if err != nil {
		return err
	}
	purpose.KeepFreeBytes = r.copy.keptFree()
	// If the stack does not use a path of the node now, the path must be empty. The backup before
	// the restore would not include its files, so they would be lost.
	purpose.RestoreId, purpose.Data, purpose.OnlyIfEmpty = r.id, to.GetData(), to.volume() == nil && !to.replaces
	return r.transfer(ctx, to, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_StageRestore{StageRestore: purpose}}, purpose.GetRepository())
}

// transfer sends a request for which the agent reads a repository, unless that is nil.
func (r *restore) transfer(ctx context.Context, to *target, ask *warrenv1.OpenStream, repository *warrenv1.RepositoryAccess) error {
	err := r.ask(ctx, to.RestoreTarget, ask, func(ctx context.Context, stream *relay.Stream) error {
		if repository == nil {
			return awaitDone(ctx, stream)
		}
		reports := r.backup.Serve(ctx, stream, repository)
		defer reports.Close()
		for {
			report, err := reports.Receive(ctx)
			if err != nil {
				return err
			}
			if report.GetDone() {
				r.progress(to.part, to.part.GetSizeBytes())
				return nil
			}
			r.progress(to.part, report.GetDoneBytes())
		}
	})
	if err != nil && ctx.Err() == nil {
		return refusal.NotPossible("nothing was changed, because %s could not be restored: %v", to, err)
	}
	return err
}

// Reports are the messages of an agent that reads a repository.
type Reports interface {
	Receive(context.Context) (*warrenv1.BackupReport, error)
	Close()
}

func (r *restore) progress(part *warrenv1.BackupPart, done int64) {
	p := &warrenv1.BackupProgress{Activity: "reading the backup"}
	r.mu.Lock()
	r.done[part] = max(0, min(done, part.GetSizeBytes()))
	for part := range r.parts() {
		p.DoneBytes, p.TotalBytes = p.GetDoneBytes()+r.done[part], p.GetTotalBytes()+part.GetSizeBytes()
	}
	r.mu.Unlock()
	r.report(p)
}

// upload stores the values that are too large for the transaction of a deploy, and returns the blobs of
// sent files to the nodes. The managers delete both if no deploy follows.
func (r *restore) upload(ctx context.Context, saved *stackops.Saved) error {
	_, needed, err := r.Stacks.PlanSaved(ctx, r.Write.Store.Snapshot(), state.New(time.Now()), saved)
	if err != nil {
		return err
	}
	blobs := map[*statev1.SavedValue]*warrenv1.PackedFiles{}
	for _, v := range saved.GetValues() {
		files, _ := content.Files(v)
		if r.backup.Record.GetBlobs()[files.GetBlobDigest()] != "" && !r.Images.KeepsFiles(files) {
			blobs[v], needed = files, append(needed, v.GetSecret())
		}
	}
	for _, v := range saved.GetValues() { // all versions of a secret, so that their numbers keep their order
		if blobs[v] != nil {
			err = r.uploadBlob(ctx, blobs[v])
		}
		if err == nil && slices.Contains(needed, v.GetSecret()) {
			err = r.Stacks.UploadSaved(ctx, v, blobs[v] != nil)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *restore) uploadBlob(ctx context.Context, files *warrenv1.PackedFiles) error {
	r.report(&warrenv1.BackupProgress{Activity: "sending the files of the deploy"})
	blob, err := r.backup.Blob(ctx, files.GetBlobDigest())
	if err != nil {
		return err
	}
	defer blob.Close()
	return r.Images.WriteFiles(ctx, files, blob)
}
