package copyops

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/backup/content"
	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/requests/imageops"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// present returns a Backup that describes the stack as it is now, without making a real backup. The
// result cannot provide the data of volumes, which a dry run or a copy without data does not need.
func (h *Handler) present(s state.Snapshot, stack string) (*restoreops.Backup, error) {
	if _, err := stackops.FindStack(s, stack); err != nil {
		return nil, err
	}
	saved, err := content.Capture(s, stack, nil, h.Restores.Stacks.Authority.OpenSecret)
	if err != nil {
		return nil, err
	}
	record := &warrenv1.StackBackup{Stack: stack, At: timestamppb.Now(), Blobs: map[string]string{}}
	from := unsaved{text: saved.JSON, images: h.Restores.Images, blobs: map[string]*warrenv1.PackedFiles{}}
	for _, files := range saved.Blobs {
		record.Blobs[files.GetBlobDigest()], from.blobs[files.GetBlobDigest()] = planned, files
	}
	parts, _ := stackdata.Of(s, stack)
	for _, p := range parts {
		if p.GetMethod() != warrenv1.BackupMethod_BACKUP_METHOD_NONE {
			p.Snapshot, record.Parts = planned, append(record.Parts, p.BackupPart)
		}
	}
	return &restoreops.Backup{Reader: from, Record: record, Earlier: slices.Values([]*warrenv1.StackBackup{})}, nil
}

// planned takes the place of the names that only a real backup has.
const planned = "planned"

// unsaved implements restoreops.Reader for the result of `present`.
type unsaved struct {
	text   []byte
	images *imageops.Handler
	blobs  map[string]*warrenv1.PackedFiles
}

func (u unsaved) Content(context.Context) ([]byte, error) { return u.text, nil }

func (u unsaved) Blob(ctx context.Context, digest string) (io.ReadCloser, error) {
	from, to := io.Pipe()
	go func() { to.CloseWithError(u.images.ReadFiles(ctx, u.blobs[digest], to)) }()
	return from, nil
}

func (unsaved) Repository(context.Context, *warrenv1.BackupPart) (*warrenv1.RepositoryAccess, error) {
	return nil, errors.New("the data was not saved")
}

// backUp makes a backup now, and opens it. A stack without a target gets a temporary one.
func (h *Handler) backUp(ctx context.Context, stack string, report func(*warrenv1.BackupProgress)) (_ *sets.Backup, release func(), err error) {
	var schedule *warrenv1.ScheduleSpec
	discard, choose, remedy := func() {}, h.Sets.Choose, "--at now copies the newest backup"
	if all := stackdata.Schedules(h.Store.Snapshot(), stack); len(all) > 0 {
		schedule = all[max(0, slices.Index(all, h.Store.Snapshot().Schedule(specs.StackBackupSchedule(stack))))].GetSpec()
	} else {
		temporary, err := h.Sets.NewTemporary(stack)
		if err != nil {
			return nil, nil, err
		}
		schedule, discard, choose = temporary.Schedule, temporary.Remove, temporary.Choose
		remedy = "`warrenctl stack backup " + stack + " --to TARGET` sets another place than the leader's disk, and --max-pause"
	}
	made, err := h.Runner.BackUpFor(ctx, schedule, report)
	var b *sets.Backup
	if err == nil {
		b, err = choose(ctx, stack, &warrenv1.BackupChoice{Id: made.Backup.GetId()})
	}
	if err != nil {
		discard()
		return nil, nil, cmp.Or(ctx.Err(), refusal.NotPossible("cannot read the present data of stack %s: %v; %s", stack, err, remedy))
	}
	return b, func() { b.Close(); discard() }, nil
}
