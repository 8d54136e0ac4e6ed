package volumeops

import (
	"context"
	"io"
	"iter"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Backups reads the backups that schedules have written.
type Backups interface {
	// Open returns the decrypted content of a backup, wherever its file is.
	Open(ctx context.Context, schedule string, run uint64) (io.ReadCloser, error)
	// OpenLocal returns the encrypted file of a backup on this manager's disk.
	OpenLocal(ctx context.Context, schedule string, run uint64) (io.ReadCloser, error)
}

// RestoreLatestBackup implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) RestoreLatestBackup(ctx context.Context, req *warrenv1.RestoreLatestBackupRequest,
	stream warrenv1connect.VolumeServiceRestoreLatestBackupServerStream,
) error {
	r := h.newRestore(req.GetStart())
	h.awaitWriter(ctx, r.start.GetName())
	if err := r.chooseBackup(h.Store.Snapshot()); err != nil {
		return err
	}
	// Name the backup now, because fetching the file and deriving its key can take long.
	if err := stream.Send(&warrenv1.RestoreLatestBackupResponse{Backup: r.backup}); err != nil {
		return err
	}
	older := "; `warrenctl schedule history " + r.backup.GetSchedule() + "` lists the older backups: name such a file instead of --latest"
	// Open the backup first, so that no task is stopped for a backup that cannot be read.
	content, err := h.Backups.Open(ctx, r.backup.GetSchedule(), r.backup.GetRun())
	if err != nil {
		return refusal.NotPossible("cannot read the backup %s: %v%s", r.backup.GetFile(), err, older)
	}
	defer content.Close()
	sent, shown := int64(0), time.Time{}
	result, err := r.run(ctx, func(yield func([]byte, error) bool) {
		for data, err := range parts(content) {
			if err != nil {
				err = refusal.NotPossible("cannot read the backup %s, so the volume is unchanged: %v%s", r.backup.GetFile(), err, older)
			} else if time.Since(shown) >= progressPause {
				shown, err = time.Now(), stream.Send(&warrenv1.RestoreLatestBackupResponse{Backup: r.backup, SentBytes: sent})
			}
			if sent += int64(len(data)); !yield(data, err) {
				return
			}
		}
	})
	if err != nil {
		return err
	}
	return stream.Send(&warrenv1.RestoreLatestBackupResponse{Backup: r.backup, SentBytes: sent, Result: result, Resumed: r.resumed})
}

// chooseBackup sets the backup to restore. It fails if there is none, or if the user has not allowed
// that it replaces data.
func (r *volumeRestore) chooseBackup(s state.Snapshot) (err error) {
	name := r.start.GetName()
	var c *warrenv1.VolumeCopy
	if volume := s.VolumeByName(name); volume != nil {
		if c, err = replacedCopy(s, volume, r.start); err != nil {
			return err
		}
	}
	if r.backup = slot.LatestBackup(s, name, c); r.backup == nil {
		if stack := stackdata.BackupWith(s, "", name).Stack; stack != "" {
			return refusal.NotFound("only the backups of stack %s contain volume %s: use `--at now` instead of --latest", stack, name)
		}
		return refusal.NotFound("no schedule has written a backup of volume %s: `warrenctl schedule ls` lists the schedules; "+
			"to restore another backup, name its file instead of --latest", name)
	}
	// A new mirrored volume may be empty. If it is not, its node refuses the restore.
	mayBeEmpty := isWriterCopy(c) && c.GetBeganEmpty() && len(copyUsers(s, c)) == 0
	if c.GetStored() && !r.start.GetReplace() && !mayBeEmpty {
		return r.needsConsent(s, c)
	}
	return nil
}

// ReadBackupFile implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) ReadBackupFile(ctx context.Context, req *warrenv1.ReadBackupFileRequest,
	stream warrenv1connect.VolumeServiceReadBackupFileServerStream,
) error {
	file, err := h.Backups.OpenLocal(ctx, req.GetSchedule(), req.GetRun())
	if err != nil {
		return refusal.NotPossible("%v", err)
	}
	defer file.Close()
	for data, err := range parts(file) {
		if err == nil {
			err = stream.Send(&warrenv1.ReadBackupFileResponse{Data: data})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// parts yields the content of a reader, in parts that fit into a message.
func parts(from io.Reader) iter.Seq2[[]byte, error] {
	const size = 256 << 10
	return func(yield func([]byte, error) bool) {
		for {
			// Each part has its own buffer, because the relay sends it later.
			data, err := io.ReadAll(io.LimitReader(from, size))
			if len(data) == 0 && err == nil || !yield(data, err) || err != nil {
				return
			}
		}
	}
}
