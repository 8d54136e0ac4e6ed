package scheduled

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/loops/schedules"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// stallTime limits how long a backup waits for a target that neither accepts nor returns data.
	// Tasks can be stopped during a backup, so it must not wait forever for a file server that does
	// not answer.
	stallTime = 10 * time.Minute
	// maxPassphrase is how much of a file with a passphrase warrenctl reads when it restores a
	// backup.
	maxPassphrase = 4 << 10
	// cleanupTime limits how long a canceled backup may take to delete its incomplete file.
	cleanupTime = 5 * time.Second
)

var errStalled = fmt.Errorf("the folder or S3 server has not accepted or returned any data for %v", stallTime)

type target = targets.Target

// saved describes a completed backup.
type saved struct {
	file string
	size int64
	note string // for the user, or ""
	copy *warrenv1.VolumeCopy
	// manager is the hostname of this manager if only its disk has the file.
	manager string
	// written is false if an earlier leader has written the file.
	written bool
}

func finalf(format string, args ...any) error { return targets.Finalf(format, args...) }

// stoppedError means that an attempt to write a backup has failed after it had stopped the tasks of
// a volume. The number of such attempts is limited (maxStops).
type stoppedError struct{ error }

// Unwrap returns the cause.
func (e *stoppedError) Unwrap() error { return e.error }

func isFinal(err error) bool {
	if targets.IsFinal(err) {
		return true
	}
	refused := new(refusal.Error)
	return errors.As(err, &refused) && (refused.Kind == refusal.Mistake || refused.Kind == refusal.Missing)
}

// save writes the backup of a run. A file server that does not answer can block a file operation
// forever, so save returns soon after ctx ends, even if the operation continues.
func (w *Worker) save(ctx context.Context, schedule *warrenv1.Schedule, run *warrenv1.ScheduleRun) (saved, error) {
	s := w.o.Store.Snapshot()
	if lost := specs.LostCopy(s.Schedule(schedule.GetSpec().GetName())); lost != "" && run.GetBy() == "" {
		return saved{}, finalf("%s", lost)
	}
	to := specs.BackupOf(schedule.GetSpec())
	passphrase, err := w.secret(s, to.GetPassphraseSecret())
	if err != nil {
		return saved{}, err
	}
	if passphrase = strings.TrimRight(passphrase, "\r\n"); passphrase == "" || len(passphrase) > maxPassphrase {
		return saved{}, finalf("the secret %s has %d bytes: a passphrase must have 1 to %d, or warrenctl cannot restore the backup", to.GetPassphraseSecret(), len(passphrase), maxPassphrase)
	}
	at, err := w.open(s, to)
	if err != nil {
		return saved{}, err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c := schedules.SavedCopy(s, schedule.GetSpec().GetVolumeBackup())
	a := &attempt{
		o: &w.o, work: w.work, spec: schedule.GetSpec(), copy: c, names: namesOf(s, schedule.GetSpec(), c),
		passphrase: passphrase, target: at,
		stall: time.AfterFunc(stallTime, func() { cancel(errStalled) }),
	}
	defer a.stall.Stop()
	type outcome struct {
		saved saved
		err   error
	}
	done := make(chan outcome, 1)
	go func() {
		defer at.Close()
		result, err := a.run(ctx, run)
		done <- outcome{result, err}
	}()
	select {
	case o := <-done:
		if o.err != nil && ctx.Err() != nil {
			return saved{}, context.Cause(ctx)
		}
		return o.saved, o.err
	case <-ctx.Done():
	}
	timer := time.NewTimer(cleanupTime)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	}
	return saved{}, context.Cause(ctx)
}

func (w *Worker) secret(s state.Snapshot, name string) (string, error) {
	id := specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)
	secret := s.Secret(id)
	if secret == nil {
		return "", finalf("the secret %s does not exist: create it with `warrenctl secret create %s`", name, name)
	}
	value, err := w.o.Secret(s, id, specs.CurrentVersion(secret).GetNumber())
	return string(value), err
}

// openTarget returns the place where a schedule's backups are stored.
func (w *Worker) openTarget(s state.Snapshot, to *warrenv1.ScheduledBackup) (target, error) {
	settings := targets.Settings{
		To: to.GetTo(), S3: to.GetS3(), Manager: s.Member(w.o.Manager()).GetHostname(), CAs: s.Cluster().GetSpec().GetTrustedCas(),
	}
	if _, _, isS3 := specs.S3Location(to.GetTo()); isS3 {
		var err error
		if settings.Credentials, err = w.secret(s, to.GetS3().GetCredentialsSecret()); err != nil {
			return nil, err
		}
	}
	return targets.Open(settings)
}

type attempt struct {
	o          *Options
	work       int
	spec       *warrenv1.ScheduleSpec
	copy       *warrenv1.VolumeCopy // of the volume; nil if the backup will fail, or contains the cluster
	names      names
	passphrase string
	target     target
	stall      *time.Timer // cancels the attempt if the target does not answer
	expected   atomic.Int64
	note       string
	stopped    bool // whether the tasks of the volume were stopped
}

func (a *attempt) run(ctx context.Context, run *warrenv1.ScheduleRun) (saved, error) {
	name := a.names.of(run)
	existing, err := a.clean(ctx, name)
	if err != nil {
		return saved{}, err
	}
	to := specs.BackupOf(a.spec)
	result := saved{copy: a.copy, file: strings.TrimRight(to.GetTo(), "/") + "/" + name}
	if strings.HasPrefix(to.GetTo(), "/") && backup.IsLocal(to.GetTo()) {
		result.manager = a.o.Store.Snapshot().Member(a.o.Manager()).GetHostname()
	}
	for _, found := range existing {
		if found != name {
			continue
		}
		// An earlier leader has completed the file and then failed.
		if size, err := a.verify(ctx, name); err == nil {
			result.size = size
		} else if ctx.Err() != nil {
			return saved{}, err
		}
	}
	if result.written = result.size == 0; result.written {
		if result.size, err = a.write(ctx, name); err != nil {
			return saved{}, err
		}
	}
	result.note = a.note
	problem := ""
	for _, old := range a.names.outdated(existing, name, specs.KeptBackups(to)) {
		a.stall.Reset(stallTime)
		if err := a.target.Remove(ctx, targets.File{Name: old}); err != nil {
			// This is not an error, because the new backup is complete. Users may have chosen
			// credentials that cannot delete files, to protect their backups against attackers.
			problem = "; old backups could not be deleted: " + err.Error()
			if !errors.Is(err, targets.ErrHidden) {
				break
			}
		}
	}
	result.note = strings.TrimPrefix(result.note+problem, "; ")
	return result, nil
}

// clean deletes the incomplete files that interrupted runs of this schedule have left. It returns
// the names of the schedule's complete files.
func (a *attempt) clean(ctx context.Context, name string) ([]string, error) {
	files, err := a.target.List(ctx, a.names.prefix)
	if err != nil {
		return nil, err
	}
	// Other runs of the schedule can be writing their files now.
	writing := map[string]bool{}
	for _, run := range a.o.Store.Snapshot().Schedule(a.spec.GetName()).GetRuns() {
		writing[a.names.of(run)] = isRunning(run) && a.names.of(run) != name
	}
	var complete []string
	for _, f := range files {
		switch {
		case !a.names.format.MatchString(f.Name):
		case f.Incomplete == "":
			complete = append(complete, f.Name)
		case !writing[f.Name]:
			_ = a.target.Remove(ctx, f) // if this fails, the next run tries again
		}
	}
	return complete, nil
}

// write writes the backup, encrypts it, and reads it back. It returns the size of the file.
func (a *attempt) write(ctx context.Context, name string) (int64, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	written := &digest{hash: sha256.New()}
	from := newSource(ctx, func(to io.Writer) error {
		defer a.stall.Reset(stallTime)
		return a.content(ctx, io.MultiWriter(&patientWriter{to, a.stall}, written))
	})
	err := a.target.Write(ctx, name, from, a.expected.Load, func(stored io.Reader) error {
		read, err := a.check(stored)
		if err == nil && !read.equal(written) {
			err = errors.New("the stored file differs from what was written")
		}
		if err != nil {
			return fmt.Errorf("read back %s: %w", name, err)
		}
		return nil
	})
	cancel()
	if cause := from.close(); cause != nil {
		err = cause
	}
	if err != nil && a.stopped {
		err = &stoppedError{err}
	}
	return written.size, err
}

// content writes the encrypted content of the backup.
func (a *attempt) content(ctx context.Context, to io.Writer) error {
	a.stall.Stop()
	encrypted, err := backupfile.Encrypt(to, a.passphrase, a.work)
	debug.FreeOSMemory() // which the derivation of the key has used
	if err != nil {
		return err
	}
	if a.spec.GetClusterBackup() != nil {
		err = a.o.Cluster(encrypted, a.o.Store.Snapshot())
	} else {
		err = a.volume(ctx, encrypted)
	}
	if err != nil {
		return err
	}
	return encrypted.Close()
}

func (a *attempt) volume(ctx context.Context, to io.Writer) error {
	v := a.spec.GetVolumeBackup()
	first := true
	return a.o.Volume(ctx, &warrenv1.BackUpVolumeRequest{Name: v.GetVolume(), Node: cmp.Or(a.copy.GetNodeId(), v.GetNode()), Stop: v.GetStop()}, func(m *warrenv1.BackUpVolumeResponse) error {
		if first {
			first, a.stopped = false, v.GetStop()
			if m.GetConsistency() == warrenv1.BackupConsistency_BACKUP_CONSISTENCY_LIVE {
				a.note = "tasks may have changed files during the backup"
			}
		}
		if total := m.GetTotalBytes(); total > 0 { // the node is still measuring the volume at first
			a.expected.Store(total)
		}
		_, err := to.Write(m.GetData())
		return err
	})
}

// verify reads a complete file and returns its size.
func (a *attempt) verify(ctx context.Context, name string) (int64, error) {
	stored, err := a.target.Read(ctx, name)
	if err != nil {
		return 0, err
	}
	defer stored.Close()
	read, err := a.check(stored)
	return read.size, err
}

// check decrypts a stored file and checks its content. Decryption also fails if the end of the file
// is missing.
func (a *attempt) check(stored io.Reader) (*digest, error) {
	read := &digest{hash: sha256.New()}
	content, encrypted, err := backupfile.Decrypt(io.TeeReader(&patientReader{stored, a.stall}, read), func() (string, error) { return a.passphrase, nil })
	debug.FreeOSMemory()
	switch {
	case err != nil:
	case !encrypted:
		err = errors.New("the file is not encrypted")
	case a.spec.GetClusterBackup() != nil:
		_, err = backupfile.Check(content)
	default:
		_, err = io.Copy(io.Discard, content)
	}
	return read, err
}

// digest computes the size and the checksum of what is written to it.
type digest struct {
	hash hash.Hash
	size int64
}

// Write implements io.Writer.
func (d *digest) Write(b []byte) (int, error) {
	d.size += int64(len(b))
	return d.hash.Write(b)
}

func (d *digest) equal(other *digest) bool {
	return d.size == other.size && string(d.hash.Sum(nil)) == string(other.hash.Sum(nil))
}

// patientWriter runs the timer `stall` only while the target receives data, and not while the
// content is being created.
type patientWriter struct {
	io.Writer
	stall *time.Timer
}

// Write implements io.Writer.
func (p *patientWriter) Write(b []byte) (int, error) {
	p.stall.Reset(stallTime)
	defer p.stall.Stop()
	return p.Writer.Write(b)
}

// patientReader starts the timer `stall` again with each read from the target.
type patientReader struct {
	io.Reader
	stall *time.Timer
}

// Read implements io.Reader.
func (p *patientReader) Read(b []byte) (int, error) {
	p.stall.Reset(stallTime)
	return p.Reader.Read(b)
}

// source is a reader that returns what a function writes. The function starts at the first read, so
// that no task is stopped for a backup that the target refuses immediately.
type source struct {
	start func()
	pipe  *io.PipeReader
	ended chan struct{} // closed when the function has ended; nil until it starts
	err   error         // why reading has failed
}

func newSource(ctx context.Context, write func(io.Writer) error) *source {
	s := &source{}
	var to *io.PipeWriter
	s.pipe, to = io.Pipe()
	s.start = func() {
		s.ended = make(chan struct{})
		go func() {
			defer close(s.ended)
			stop := context.AfterFunc(ctx, func() { to.CloseWithError(context.Cause(ctx)) })
			defer stop()
			to.CloseWithError(write(to))
		}()
	}
	return s
}

// Read implements io.Reader.
func (s *source) Read(b []byte) (int, error) {
	if s.ended == nil {
		s.start()
	}
	n, err := s.pipe.Read(b)
	if err != nil && !errors.Is(err, io.EOF) {
		s.err = err
	}
	return n, err
}

// close waits until the function has ended. It returns the error with which reading has failed, or
// nil.
func (s *source) close() error {
	_ = s.pipe.Close() // always nil
	if s.ended != nil {
		<-s.ended
	}
	return s.err
}
