package diskspace

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/cuemby/warren/internal/agent/images"
)

var now = time.Date(2026, 11, 26, 12, 0, 0, 0, time.UTC)

// unusedFor returns an image with one piece of the given size, unused for the given time.
func unusedFor(digest string, bytes int64, unused time.Duration) image {
	return image{StoredImage: images.StoredImage{
		Digest: digest, Names: []string{digest + ":1"}, Pulled: true, UnusedSince: now.Add(-unused), Pieces: map[string]int64{digest: bytes},
	}}
}

func digests(list []images.StoredImage) (all []string) {
	for _, i := range list {
		all = append(all, i.Digest)
	}
	return all
}

func TestUnusedImagesAreRemovedAfterRetentionTime(t *testing.T) {
	t.Parallel()
	roomy := disk{total: 100, free: 50}
	used := unusedFor("used", 1, 48*time.Hour)
	used.used = true
	imported := unusedFor("imported", 1, 48*time.Hour)
	imported.Pulled = false
	fresh := unusedFor("fresh", 1, 0)
	fresh.UnusedSince = time.Time{}
	copied := unusedFor("copied", 1, 48*time.Hour)
	copied.Copy = true // for other nodes
	inUse := fresh
	inUse.Digest, inUse.used = "in use", true
	images := []image{used, copied, imported, fresh, inUse, unusedFor("yesterday", 1, 24*time.Hour), unusedFor("today", 1, 23*time.Hour), unusedFor("tomorrow", 1, -time.Hour)}
	what := decide(images, roomy, 24*time.Hour, now)
	if got := digests(what.remove); !slices.Equal(got, []string{"yesterday"}) {
		t.Errorf("got removed %v, want yesterday", got)
	}
	if got := digests(what.unused); !slices.Equal(got, []string{"fresh", "tomorrow"}) {
		t.Errorf("got marked as unused %v, want fresh and tomorrow", got)
	}
	if got := digests(what.reused); !slices.Equal(got, []string{"used", "copied"}) {
		t.Errorf("got used again %v, want used and copied", got)
	}
}

func TestImagesStayForeverWithoutRetentionTime(t *testing.T) {
	t.Parallel()
	what := decide([]image{unusedFor("a", 1, 1000*time.Hour)}, disk{total: 100, free: 1}, 0, now)
	if len(what.remove)+len(what.unused)+len(what.reused) != 0 {
		t.Errorf("got %+v, want nothing to do", what)
	}
}

func TestImagesAreRemovedEarlierOnFullDisk(t *testing.T) {
	t.Parallel()
	kept := unusedFor("kept", 50, 5*time.Hour)
	kept.kept = true
	used := unusedFor("used", 50, 6*time.Hour)
	used.used = true
	// The image b has only one piece of its own, of 2 bytes. It shares its other piece with an
	// image in use.
	b := unusedFor("b", 2, 3*time.Hour)
	b.Pieces["used"] = 50
	images := []image{unusedFor("a", 5, time.Hour), b, unusedFor("c", 4, 2*time.Hour), kept, used}
	for _, test := range []struct {
		free uint64
		want []string
	}{
		{free: 15, want: nil}, // exactly at highWater
		{free: 14, want: []string{"b", "c"}},
		{free: 13, want: []string{"b", "c", "a"}},
		{free: 1, want: []string{"b", "c", "a"}},
	} {
		what := decide(images, disk{total: 100, free: test.free}, 24*time.Hour, now)
		if got := digests(what.remove); !slices.Equal(got, test.want) {
			t.Errorf("%d%% free: got removed %v, want %v", test.free, got, test.want)
		}
	}
	if what := decide(images, disk{}, 24*time.Hour, now); len(what.remove) > 0 {
		t.Errorf("disk of unknown size: got removed %v, want none", digests(what.remove))
	}
}

func TestOnlyUnusedPulledImagesAreRemoved(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var images []image
		for n := range rapid.IntRange(0, 8).Draw(t, "images") {
			i := unusedFor(strconv.Itoa(n), int64(rapid.IntRange(0, 30).Draw(t, "bytes")), time.Duration(rapid.IntRange(-2, 50).Draw(t, "hours"))*time.Hour)
			i.Pieces["shared"] = 3
			i.used, i.kept, i.Pulled = rapid.Bool().Draw(t, "used"), rapid.Bool().Draw(t, "kept"), rapid.Bool().Draw(t, "pulled")
			if rapid.Bool().Draw(t, "unmarked") {
				i.UnusedSince = time.Time{}
			}
			images = append(images, i)
		}
		d := disk{total: 100, free: uint64(rapid.IntRange(0, 100).Draw(t, "free"))}
		what := decide(images, d, 24*time.Hour, now)
		seen := map[string]bool{}
		for _, r := range what.remove {
			at := slices.IndexFunc(images, func(i image) bool { return i.Digest == r.Digest })
			i := images[at]
			if seen[r.Digest] {
				t.Fatalf("%s is removed twice", r.Digest)
			}
			seen[r.Digest] = true
			aged := !i.UnusedSince.IsZero() && now.Sub(i.UnusedSince) >= 24*time.Hour
			if i.used || !i.Pulled || !aged && (i.kept || !d.fuller(highWater)) {
				t.Fatalf("got removed %+v, want it kept", i)
			}
		}
		for _, i := range images {
			if i.Pulled && !i.used && !i.UnusedSince.IsZero() && now.Sub(i.UnusedSince) >= 24*time.Hour && !seen[i.Digest] {
				t.Fatalf("got kept %+v, want it removed", i)
			}
		}
	})
}
