package format

import (
	"context"
	"fmt"

	"github.com/cuemby/warren/internal/daemon/dataformat"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Record writes the format of the cluster's state to a file in the data folder whenever the format
// changes, until ctx ends. If an older program is installed later, it reads the file and refuses to
// start. Record returns an error if this manager does not know the format. This error may come long
// after the start, because the manager finds out the format only by reading its raft log.
func Record(ctx context.Context, store *state.Store, dataDir string) error {
	// recorded is the cluster object whose format was last written to the file. It is not enough to
	// remember the format: a manager that leaves its cluster deletes the file, and must write it
	// again after it has joined a cluster with the same format. The state then contains another
	// cluster object, even if this is the same cluster, restored from a backup.
	var recorded *warrenv1.Cluster
	for {
		changed := store.Changed()
		if cluster := store.Snapshot().Cluster(); cluster != nil && cluster != recorded {
			format := state.FormatOf(cluster)
			if known := dataformat.Manager(); format > known {
				return fmt.Errorf("the cluster's state has format %d, and this manager knows formats up to %d: upgrade warren-manager", format, known)
			}
			if err := dataformat.Record(dataDir, format); err != nil {
				return err
			}
			recorded = cluster
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil
		}
	}
}
