package backup

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
)

// maxBytes limits the size of a backup to a hundred times the state of the largest expected
// cluster.
const maxBytes = 64 << 30

// Restoration is a checked backup that is ready to be restored. The caller must close it.
type Restoration struct {
	// Header describes the backup.
	Header *statev1.BackupHeader
	// Key is the cluster's key.
	Key authority.Key
	// state is the file with the state to restore. The file has no name in any folder, so it
	// disappears when it is closed or the process ends.
	state *os.File
}

// State returns the state to restore, as a raft snapshot. Each call starts to read at the beginning
// of the snapshot.
func (r *Restoration) State() (io.Reader, error) {
	if _, err := r.state.Seek(0, io.SeekStart); err != nil {
		return nil, fmt.Errorf("read the backup again: %w", err)
	}
	return r.state, nil
}

// Close deletes the received data.
func (r *Restoration) Close() error { return r.state.Close() }

// Receive reads and checks a backup, and prepares it for the manager with the id self, which will
// be the cluster's only manager. The folder needs enough space for the backup, and other users
// cannot read the backup there. Receive returns the errors of backupfile.Check, and an error if the
// parts of the backup do not belong together.
func Receive(folder string, from io.Reader, self string, now time.Time) (_ *Restoration, err error) {
	received, err := createUnnamed(folder)
	if err != nil {
		return nil, fmt.Errorf("receive the backup: %w", err)
	}
	defer received.Close()
	limited := &io.LimitedReader{R: from, N: maxBytes}
	contents, err := backupfile.Check(io.TeeReader(limited, received))
	if err != nil && limited.N <= 0 {
		err = fmt.Errorf("the backup is larger than the limit of %d bytes", int64(maxBytes))
	}
	if err != nil {
		return nil, fmt.Errorf("check the backup: %w", err)
	}
	r := &Restoration{Header: contents.Header}
	if r.Key, err = authority.ParseKey(contents.Header.GetClusterKey()); err != nil {
		return nil, fmt.Errorf("check the backup: %w", err)
	}
	if r.state, err = createUnnamed(folder); err != nil {
		return nil, fmt.Errorf("prepare the backup: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.Close())
		}
	}()
	out := bufio.NewWriterSize(r.state, 1<<20)
	err = conversion{self: self, managers: contents.Managers, now: now}.convertSnapshot(out, contents.State(received))
	if err = errors.Join(err, out.Flush()); err != nil {
		return nil, fmt.Errorf("prepare the backup: %w", err)
	}
	if err := r.verify(); err != nil {
		return nil, fmt.Errorf("check the backup: %w", err)
	}
	return r, nil
}

// verify loads the state to restore, as a test. It returns an error if the state does not belong to
// the cluster and to the key in the backup's header.
func (r *Restoration) verify() error {
	from, err := r.State()
	if err != nil {
		return err
	}
	trial := state.NewStore()
	if err := trial.Load(from); err != nil {
		return err
	}
	s := trial.Snapshot()
	if s.Cluster().GetMeta().GetId() != r.Header.GetClusterId() || s.Cluster() == nil {
		return errors.New("the file is damaged: its header and its data are from different clusters")
	}
	return authority.CheckKey(s.Authority(), r.Key)
}

// createUnnamed creates a file and removes its name from the folder, so that no other process can
// open the file.
func createUnnamed(folder string) (*os.File, error) {
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(folder, ".restore-*") // creates the file with mode 0600
	if err != nil {
		return nil, err
	}
	if err := os.Remove(f.Name()); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
