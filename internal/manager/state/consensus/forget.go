package consensus

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// Names of this package's files in the data folder. Raft chooses the name of the folder for
// snapshots.
const (
	logFile         = "raft.db"
	voteFile        = "raft-vote"
	snapshotsFolder = "snapshots"
)

// Forget deletes everything that a node stores in a data folder, so that the next node in this
// folder belongs to no cluster. The node must be closed. Forget deletes the log last. If the
// process ends earlier, the folder therefore still counts as the folder of a member.
func Forget(dataDir string) error {
	for _, name := range []string{snapshotsFolder, voteFile, logFile} {
		if err := os.RemoveAll(filepath.Join(dataDir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("delete raft's data: %w", err)
		}
	}
	return nil
}
