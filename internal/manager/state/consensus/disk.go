package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Disk is the persistent storage of a node: the log, the node's term and vote, and snapshots of the
// state.
type Disk struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	// Reserve makes sure that there is disk space for the next write to the log.
	Reserve func() error
	// Check, if set, refills the space that is reserved for a full disk, and returns the problem of
	// the disk, or nil. Its argument is whether the disk had a problem until now.
	Check func(had bool) (*warrenv1.ManagerDisk, error)
	Close func() error
}

// disk opens the storage that the options describe.
func (o Options) disk() (*Disk, error) {
	if o.Disk != nil {
		return o.Disk, nil
	}
	if err := os.MkdirAll(o.DataDir, 0o700); err != nil {
		return nil, fmt.Errorf("open raft log: %w", err)
	}
	path := filepath.Join(o.DataDir, logFile)
	space, options := logSpace{folder: o.DataDir}, *boltOptions
	options.OpenFile = func(name string, flag int, mode os.FileMode) (file *os.File, err error) {
		space.file, err = os.OpenFile(name, flag, mode)
		return space.file, err
	}
	log, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &options})
	if err != nil {
		return nil, fmt.Errorf("open raft log %s: %w (is another warren-manager using this data folder?)", path, err)
	}
	snapshots, err := raft.NewFileSnapshotStoreWithLogger(o.DataDir, snapshotsRetained, NewRaftLogger(o.Logger))
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open raft snapshots: %w", err), log.Close())
	}
	space.keepTestFile()
	votes, err := openVoteStore(filepath.Join(o.DataDir, voteFile), func() (map[string][]byte, error) { return oldVotes(log) })
	if err != nil {
		return nil, errors.Join(err, log.Close())
	}
	return &Disk{
		Log: log, Stable: votes,
		Snapshots: &fileSnapshots{SnapshotStore: snapshots, folder: filepath.Join(o.DataDir, snapshotsFolder), log: log, logger: o.Logger},
		Reserve:   func() error { return reserve(log) },
		Check:     space.check,
		Close:     func() error { return errors.Join(votes.close(), log.Close()) },
	}, nil
}

// reserveBytes is the disk space that is reserved before a part of the log is replaced.
const reserveBytes = 4 << 20

// reserve makes sure that the log's file has free space, by storing a large value and deleting it.
// The file never shrinks, so the space stays available.
func reserve(log *raftboltdb.BoltStore) error {
	key := []byte("Reserve")
	return cmp.Or(log.Set(key, make([]byte, reserveBytes)), log.Set(key, nil))
}

// oldVotes returns the term and vote from the log's file, where older versions stored them.
func oldVotes(log *raftboltdb.BoltStore) (map[string][]byte, error) {
	kept := map[string][]byte{}
	for _, key := range []string{"CurrentTerm", "LastVoteTerm", "LastVoteCand"} {
		value, err := log.Get([]byte(key))
		if errors.Is(err, raftboltdb.ErrKeyNotFound) {
			continue
		}
		if err != nil {
			return nil, err
		}
		kept[key] = value
	}
	return kept, nil
}
