package sets

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestBackupAfterLossOfPackIsComplete(t *testing.T) {
	t.Parallel()
	for name, newLeader := range map[string]bool{"same leader": false, "new leader": true} {
		t.Run(name, func(t *testing.T) {
			to, dir := t.TempDir(), t.TempDir()
			f := newFixture(t, "a", keepingAll(schedule("hourly", to)))
			writeFile(dir+"/data/note", "text")
			must(f.backUp(newNode(t), dir))
			// The smaller pack has the text, and the other one the folders.
			packs := must(filepath.Glob(to + "/*/repositories/shop_db/data/*/*"))
			if must(os.Stat(packs[0])).Size() > must(os.Stat(packs[1])).Size() {
				packs = packs[1:]
			}
			must(0, os.Remove(packs[0]))
			if newLeader {
				f.stop()
				f = newFixture(t, "a", f.spec)
				f.save(time.Now(), "a prune follows")
				w := f.begin()
				wantError(t, w.upkeep.failure, "prune the repository shop_db")
				w.upkeep.failure = nil
				w.Close()
			}

			writeFile(dir+"/data/note", "text")
			b := must(f.backUp(newNode(t), dir))
			if got, err := f.copied("note"); err != nil || got["note"] != "text" {
				t.Errorf("got %v, %v", got, err)
			}
			if !newLeader && len(b.GetWarnings()) != 1 {
				t.Errorf("the warnings are %q", b.GetWarnings())
			}
		})
	}
}

func TestBackupReplacesDamagedContent(t *testing.T) {
	to := t.TempDir()
	f := newFixture(t, "a", schedule("hourly", to))
	f.save(time.Now().Add(-time.Minute), "deploy")
	must(0, os.Truncate(must(filepath.Glob(to + "/*/content/*"))[0], 100))
	f.save(time.Now(), "deploy")
	if got, err := f.content(nil); err != nil || got != "deploy" {
		t.Errorf("got %q, %v", got, err)
	}
}
