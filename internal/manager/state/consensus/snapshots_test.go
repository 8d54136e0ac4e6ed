package consensus

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// snapshotted returns a data folder after some writes, with this number of snapshots. The snapshots
// are sorted, the newest last.
func snapshotted(t *testing.T, snapshots int) (dir string, all []string) {
	t.Helper()
	dir = t.TempDir()
	m := startAlone(t, dir, fewTrailing)
	for i := range snapshots + 1 {
		for j := range 50 {
			if err := m.create(t.Context(), fmt.Sprintf("n%d.%d", i, j)); err != nil {
				t.Fatal(err)
			}
		}
		if i < snapshots {
			if err := m.raft.Snapshot().Error(); err != nil {
				t.Fatal(err)
			}
		}
	}
	m.close(t)
	all, err := filepath.Glob(filepath.Join(dir, "snapshots", "*-*"))
	if err != nil || len(all) != min(snapshots, snapshotsRetained) {
		t.Fatalf("got snapshots %v, %v", all, err)
	}
	slices.SortFunc(all, func(a, b string) int { return cmp.Or(len(a)-len(b), strings.Compare(a, b)) })
	return dir, all
}

// fewTrailing makes raft delete almost all entries that are in a snapshot.
func fewTrailing(c *raft.Config) { c.TrailingLogs = 5 }

func damage(t *testing.T, snapshot, file string) {
	t.Helper()
	path := filepath.Join(snapshot, file)
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)/2] ^= 0xff
	content[0] ^= 0xff
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestManagerStartsWithDamagedSnapshot(t *testing.T) {
	for _, snapshots := range []int{1, 2, 3} {
		for _, file := range []string{"state.bin", "meta.json"} {
			t.Run(fmt.Sprintf("%d snapshots, %s", snapshots, file), func(t *testing.T) {
				dir, all := snapshotted(t, snapshots)
				damage(t, all[len(all)-1], file)
				for range 2 { // the second start finds only good snapshots
					m := startAlone(t, dir, fewTrailing)
					if want := 50 * (snapshots + 1); m.count() != want {
						t.Errorf("got %d objects, want %d", m.count(), want)
					}
					if _, err := os.Stat(all[len(all)-1]); !errors.Is(err, os.ErrNotExist) {
						t.Errorf("the damaged snapshot still exists: %v", err)
					}
					if err := m.raft.Snapshot().Error(); err != nil {
						t.Error(err)
					}
					m.close(t)
				}
			})
		}
	}
}

// If the log does not lead to the damaged snapshot, the manager must not start: it would forget
// writes that it has acknowledged.
func TestManagerRefusesOutdatedSnapshot(t *testing.T) {
	dir, all := snapshotted(t, 2)
	damage(t, all[1], "state.bin")
	disk, err := Options{DataDir: dir}.disk()
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(disk.Log.DeleteRange(70, 70), disk.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := openMember("m1", dir, nil, fewTrailing); !errors.Is(err, errLogIncomplete) {
		t.Errorf("got %v", err)
	}
	if _, err := os.Stat(all[1]); err != nil {
		t.Errorf("the snapshot was deleted: %v", err)
	}
}

func TestLeaderHidesOldEntries(t *testing.T) {
	dir, _ := snapshotted(t, 2)
	m := startAlone(t, dir, fewTrailing)
	defer m.close(t)
	kept, err := m.disk.Log.FirstIndex()
	shown, err2 := m.log.FirstIndex()
	if err != nil || err2 != nil || kept > 60 || shown < 90 {
		t.Errorf("the log begins at %d for raft, and at %d on the disk: %v, %v", shown, kept, err, err2)
	}
	if err := m.log.GetLog(shown-1, &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("a hidden entry: %v", err)
	}
}
