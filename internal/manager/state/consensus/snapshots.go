package consensus

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// fileSnapshots stores snapshots in a folder. If the newest snapshot is damaged, raft opens the
// older one and applies the log to it. fileSnapshots makes sure that the log leads from the older
// snapshot to the newest one. Otherwise raft would continue with an outdated state, or panic.
type fileSnapshots struct {
	raft.SnapshotStore
	folder string
	log    raft.LogStore
	logger *slog.Logger
	failed atomic.Bool // a snapshot could not be opened
}

// position is the log entry at which a snapshot was taken, and the name of the snapshot's folder.
type position struct {
	term, index uint64
	id          string
}

// after returns the snapshots that are newer than a log index, even if their files are damaged. The
// names of the folders contain the position: see snapshotName in raft's file_snapshot.go.
func (s *fileSnapshots) after(index uint64) ([]position, error) {
	entries, err := os.ReadDir(s.folder)
	if err != nil {
		return nil, fmt.Errorf("list the snapshots of the state: %w", err)
	}
	var newer []position
	for _, e := range entries {
		p, created := position{id: e.Name()}, uint64(0)
		// The name of an incomplete snapshot ends in .tmp.
		if n, _ := fmt.Sscanf(e.Name(), "%d-%d-%d", &p.term, &p.index, &created); n == 3 && filepath.Ext(e.Name()) == "" && p.index > index {
			newer = append(newer, p)
		}
	}
	return newer, nil
}

// errLogIncomplete means that the log does not lead from a snapshot to a newer one.
var errLogIncomplete = errors.New("a snapshot of the state is damaged, and the log does not contain everything that the snapshot contained: " +
	"remove this manager with `warrenctl manager rm` on another manager, empty its data folder, and let it join again; if there is no other manager, restore a backup")

// replaces returns an error unless the log leads from an index to the position of each newer
// snapshot. There are gaps if this manager has received a snapshot from the leader, or if a backup
// was restored. Entries that no majority has confirmed may stand before such a gap, so replaces
// also compares the term.
func (s *fileSnapshots) replaces(index uint64, newer []position) error {
	for _, p := range newer {
		var entry raft.Log
		for i := index + 1; i <= p.index; i++ {
			if err := s.log.GetLog(i, &entry); err != nil {
				return fmt.Errorf("%w: entry %d: %w", errLogIncomplete, i, err)
			}
		}
		if entry.Term != p.term {
			return fmt.Errorf("%w: entry %d is from another term", errLogIncomplete, p.index)
		}
	}
	return nil
}

// Open implements raft.SnapshotStore.
func (s *fileSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, content, err := s.SnapshotStore.Open(id)
	if err == nil {
		if err = s.replaceNewer(meta.Index); err != nil {
			err = errors.Join(err, content.Close())
		}
	}
	if err != nil {
		s.failed.Store(true)
		return nil, nil, err
	}
	return meta, content, nil
}

// replaceNewer deletes the damaged snapshots that are newer than an index. The log replaces them.
// Otherwise the next snapshot would push out the older one instead of the damaged one, and a leader
// could not send a snapshot until then.
func (s *fileSnapshots) replaceNewer(index uint64) error {
	newer, err := s.after(index)
	if err != nil || len(newer) == 0 {
		return err
	}
	if err := s.replaces(index, newer); err != nil {
		return err
	}
	for _, p := range newer {
		_, content, err := s.SnapshotStore.Open(p.id)
		if err == nil { // raft has just created it
			content.Close()
			continue
		}
		s.logger.Warn("a snapshot of the state is damaged: check the disk; the manager uses an older snapshot and its log instead", "snapshot", p.id, "error", err)
		if err := os.RemoveAll(filepath.Join(s.folder, p.id)); err != nil {
			return fmt.Errorf("delete a damaged snapshot: %w", err)
		}
	}
	return nil
}

// check replaces the newest snapshots if their descriptions are damaged. Raft ignores these
// snapshots.
func (s *fileSnapshots) check() error {
	all, err := s.List()
	if err != nil {
		return err
	}
	newest := uint64(0)
	if len(all) > 0 {
		newest = all[0].Index
	}
	return s.replaceNewer(newest)
}

// secondNewest returns the log index of the older of two snapshots, or 0 if there are fewer than
// two. The log from this index on must be kept, in case the newest snapshot is damaged.
func secondNewest(snapshots raft.SnapshotStore) (uint64, error) {
	all, err := snapshots.List() // the newest first
	if err != nil || len(all) < 2 {
		return 0, err
	}
	return all[1].Index, nil
}
