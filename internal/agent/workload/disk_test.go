package workload

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestReservedBlocksAreNotUsedSpace(t *testing.T) {
	total, free := DiskSpace(&unix.Statfs_t{Bsize: 1000, Blocks: 250, Bfree: 200, Bavail: 30})
	if total != 80_000 || free != 30_000 {
		t.Errorf("%d of %d bytes are free, want 30000 of 80000", free, total)
	}
}
