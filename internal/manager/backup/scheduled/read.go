package scheduled

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Reader reads the backups of volumes that schedules have written.
type Reader struct {
	*Worker
	// Remote returns the file of a backup from the manager at an address.
	Remote func(ctx context.Context, addr string, req *warrenv1.ReadBackupFileRequest) (io.ReadCloser, error)
}

// readCloser calls a function when it is closed.
type readCloser struct {
	io.Reader
	close func() error
}

// Close implements io.Closer.
func (r readCloser) Close() error { return r.close() }

// Open returns the decrypted content of the backup that a run has written. It tries the versions of
// the passphrase that are still stored, the newest first.
func (r Reader) Open(ctx context.Context, schedule string, number uint64) (io.ReadCloser, error) {
	s := r.o.Store.Snapshot()
	name := specs.BackupOf(s.Schedule(schedule).GetSpec()).GetPassphraseSecret()
	id := specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)
	for _, version := range slices.Backward(s.Secret(id).GetVersions()) {
		passphrase, err := r.o.Secret(s, id, version.GetNumber())
		if err != nil {
			return nil, err
		}
		file, err := r.openFile(ctx, schedule, number)
		if err != nil {
			return nil, err
		}
		content, encrypted, err := backupfile.Decrypt(file, func() (string, error) {
			return strings.TrimRight(string(passphrase), "\r\n"), nil
		})
		debug.FreeOSMemory() // which the derivation of the key has used
		if err == nil && encrypted {
			return readCloser{content, file.Close}, nil
		}
		_ = file.Close() // it was only read
		if err == nil {
			// Everybody who can write to the folder or the bucket could have made this file.
			return nil, errors.New("the file is not encrypted, so the schedule has not written it")
		}
		if !errors.Is(err, backupfile.ErrPassphrase) {
			return nil, err
		}
	}
	return nil, fmt.Errorf("the secret %s does not contain its passphrase any more: restore the file with --passphrase-file", name)
}

// openFile opens the encrypted backup that a run has written. If this manager cannot read the file,
// openFile requests it from the manager that wrote it.
func (r Reader) openFile(ctx context.Context, schedule string, number uint64) (io.ReadCloser, error) {
	file, err := r.OpenLocal(ctx, schedule, number)
	_, run := r.find(schedule, number)
	if err == nil || run.GetFile() == "" {
		return file, err
	}
	if _, _, isS3 := specs.S3Location(run.GetFile()); isS3 {
		return nil, err
	}
	for m := range r.o.Store.Snapshot().Members() {
		// Managers of earlier versions did not record which of them has the file.
		if m.GetMeta().GetId() == r.o.Manager() || run.GetManager() != "" && run.GetManager() != m.GetHostname() {
			continue
		}
		file, failed := r.Remote(ctx, m.GetAddr(), &warrenv1.ReadBackupFileRequest{Schedule: schedule, Run: number})
		if failed == nil {
			return file, nil
		}
		if run.GetManager() != "" {
			err = fmt.Errorf("it is on the disk of manager %s: %w", m.GetHostname(), failed)
		}
	}
	return nil, err
}

// OpenLocal returns the encrypted file of a run, as far as this manager can read it itself.
func (r Reader) OpenLocal(ctx context.Context, schedule string, number uint64) (io.ReadCloser, error) {
	to, run := r.find(schedule, number)
	cut := strings.LastIndexByte(run.GetFile(), '/')
	if cut < 0 {
		return nil, fmt.Errorf("run %d of schedule %s has written no backup of a volume", number, schedule)
	}
	// A user may have changed the schedule's folder since this run.
	to = proto.CloneOf(to)
	to.To = run.GetFile()[:cut+1]
	at, err := r.open(r.o.Store.Snapshot(), to)
	if err != nil {
		return nil, err
	}
	file, err := at.Read(ctx, run.GetFile()[cut+1:])
	if err != nil {
		at.Close()
		return nil, err
	}
	return readCloser{file, func() error {
		defer at.Close()
		return file.Close()
	}}, nil
}

// find returns the target of a schedule that saves a volume, and one of its runs, or nil.
func (r Reader) find(name string, number uint64) (*warrenv1.ScheduledBackup, *warrenv1.ScheduleRun) {
	schedule := r.o.Store.Snapshot().Schedule(name)
	to := schedule.GetSpec().GetVolumeBackup().GetBackup()
	for _, run := range schedule.GetRuns() {
		if run.GetNumber() == number && to != nil {
			return to, run
		}
	}
	return nil, nil
}
