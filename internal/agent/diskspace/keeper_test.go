package diskspace

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// engine is an Engine that stores images in memory.
type engine struct {
	mu      sync.Mutex
	images  []images.StoredImage
	sizes   map[string]map[string]int64
	inUse   map[string]bool // by containers
	total   uint64
	free    uint64
	written int64
	pulled  map[string]bool // digests that are pulled again during their removal
}

func (e *engine) Images(context.Context) ([]images.StoredImage, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Clone(e.images), nil
}

func (e *engine) Measure(_ context.Context, list []images.StoredImage) error {
	for i := range list {
		list[i].Pieces = e.sizes[list[i].Digest]
	}
	return nil
}

func (e *engine) NoteUnused(_ context.Context, image images.StoredImage, since time.Time) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range e.images {
		if e.images[i].Digest == image.Digest {
			e.images[i].UnusedSince = since
		}
	}
	return nil
}

func (e *engine) RemoveImages(_ context.Context, list []images.StoredImage, _ time.Time) (removed []images.StoredImage, _ error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, image := range list {
		if !e.pulled[image.Digest] {
			removed = append(removed, image)
			e.images = slices.DeleteFunc(e.images, func(i images.StoredImage) bool { return i.Digest == image.Digest })
		}
	}
	return removed, nil
}

func (e *engine) ContainersImages(context.Context) (map[string]bool, error) {
	used := map[string]bool{}
	for name := range e.inUse {
		used[name] = true
	}
	return used, nil
}

func (e *engine) Written(context.Context) (int, int64, error)        { return 2, e.written, nil }
func (e *engine) Disk(context.Context) (total, free uint64, _ error) { return e.total, e.free, nil }

// output is an Output whose deleted bytes become free on the engine's disk.
type output struct {
	engine *engine
	kept   int64
}

func (o *output) Free(bytes int64) int64 {
	freed := min(bytes, o.kept)
	o.kept -= freed
	o.engine.free += uint64(freed)
	return freed
}

func (o *output) KeptSize() int64 { return o.kept }

// newKeeper returns a keeper with three images, called "web", "old" and "lost". A running task uses
// "web", an ended task has used "old", and no task has used "lost".
func newKeeper(t *testing.T) (*Keeper, *engine) {
	t.Helper()
	e := &engine{
		images: []images.StoredImage{
			{Digest: "sha256:lost", Names: []string{"docker.io/library/lost:1"}, Pulled: true},
			{Digest: "sha256:old", Names: []string{"docker.io/library/web@sha256:old"}, Pulled: true},
			{Digest: "sha256:web", Names: []string{"docker.io/library/web:1"}, Pulled: true},
		},
		sizes: map[string]map[string]int64{
			"sha256:lost": {"lost": 40, "base": 100}, "sha256:old": {"old": 20, "base": 100}, "sha256:web": {"web": 10, "base": 100},
		},
		total: 1000, free: 500, written: 7,
	}
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "logs", "t1"), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Join(dir, "volumes", "t1"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"agent.db", "logs/t1/0", "volumes/t1/0"} {
		if err := os.WriteFile(filepath.Join(dir, path), make([]byte, 64<<10), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	k := New(Options{
		Engine: e, Retention: time.Hour, DataDir: dir, OutputDir: filepath.Join(dir, "logs"), VolumeDir: filepath.Join(dir, "volumes"), Output: &output{e, 7}, Logger: slog.New(slog.DiscardHandler),
		Tasks: func() []supervisor.TaskInfo {
			return []supervisor.TaskInfo{
				{Image: "web:1", Status: &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_RUNNING}},
				{Image: "web:0", ImageDigest: "sha256:old", Status: &warrenv1.TaskStatus{State: warrenv1.TaskState_TASK_STATE_SHUTDOWN}},
			}
		},
	})
	k.outputDisk = func() (disk, error) { return disk{e.total, e.free}, nil }
	return k, e
}

func (e *engine) left() (all []string) {
	for _, i := range e.images {
		all = append(all, i.Digest)
	}
	return all
}

// The node may have the only copy of an image that has no mark as a copy yet.
func TestImageKeeperSparesImagesBeforeTheirMark(t *testing.T) {
	t.Parallel()
	k, e := newKeeper(t)
	copies := NewCopies(nil, nil, nil)
	copies.Keep(&warrenv1.KeepImages{Images: []*warrenv1.KeepImage{{Image: "web@sha256:old"}}})
	k.Kept, e.images[0].JustPushed, e.free = copies.Keeps, true, 0
	for _, after := range []time.Duration{0, 2 * time.Hour} {
		if err := k.clean(t.Context(), now.Add(after)); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := k.Prune(t.Context(), false); err != nil || len(e.images) != 3 {
		t.Errorf("got images %v, %v", e.left(), err)
	}
}

func TestImageKeeperRemovesUnusedImages(t *testing.T) {
	t.Parallel()
	k, e := newKeeper(t)
	for _, step := range []struct {
		after time.Duration
		want  int
	}{{0, 3}, {59 * time.Minute, 3}, {time.Hour, 1}} {
		if err := k.clean(t.Context(), now.Add(step.after)); err != nil {
			t.Fatal(err)
		}
		if len(e.images) != step.want {
			t.Errorf("after %v: got images %v, want %d", step.after, e.left(), step.want)
		}
	}
	if got := e.left(); !slices.Equal(got, []string{"sha256:web"}) {
		t.Errorf("left are %v", got)
	}
}

func TestReusedImageIsNotRemoved(t *testing.T) {
	t.Parallel()
	k, e := newKeeper(t)
	clean := func(after time.Duration) {
		t.Helper()
		if err := k.clean(t.Context(), now.Add(after)); err != nil {
			t.Fatal(err)
		}
	}
	clean(0)
	e.inUse = map[string]bool{"sha256:lost": true}
	clean(30 * time.Minute)
	e.inUse = nil
	clean(61 * time.Minute)
	if got := e.left(); !slices.Contains(got, "sha256:lost") {
		t.Errorf("left are %v", got)
	}
}

func TestOldOutputIsDeletedBeforeImages(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name            string
		free            uint64
		kept, keptAfter int64
		retention       time.Duration
		imagesLeft      int
	}{
		{"enough space", 150, 100, 100, time.Hour, 3},
		{"output is enough", 149, 100, 49, time.Hour, 3},
		{"output is not enough", 100, 20, 0, time.Hour, 2},
		{"images stay forever", 100, 20, 0, 0, 3},
	} {
		k, e := newKeeper(t)
		k.Retention, e.free = test.retention, test.free
		k.Output = &output{e, test.kept}
		if err := k.clean(t.Context(), now); err != nil {
			t.Fatal(err)
		}
		if k.Output.KeptSize() != test.keptAfter || len(e.images) != test.imagesLeft {
			t.Errorf("%s: got %d bytes of output and images %v, want %d bytes and %d images", test.name, k.Output.KeptSize(), e.left(), test.keptAfter, test.imagesLeft)
		}
	}
}

func TestRollbackImagesStayOnFullDisk(t *testing.T) {
	t.Parallel()
	k, e := newKeeper(t)
	e.free = 10
	if err := k.clean(t.Context(), now); err != nil {
		t.Fatal(err)
	}
	if got := e.left(); !slices.Equal(got, []string{"sha256:old", "sha256:web"}) {
		t.Errorf("left are %v", got)
	}
}

func TestPruneUnusedImages(t *testing.T) {
	t.Parallel()
	k, e := newKeeper(t)
	e.images[0].Pulled = false // pruning ignores who pulled an image
	for _, dryRun := range []bool{true, false} {
		pruned, err := k.Prune(t.Context(), dryRun)
		if err != nil || len(pruned.GetImages()) != 2 || pruned.GetFreedBytes() != 60 {
			t.Errorf("dry run %v: %v, %v", dryRun, pruned, err)
		}
		if want := map[bool]int{true: 3, false: 1}[dryRun]; len(e.images) != want {
			t.Errorf("dry run %v: got images %v, want %d", dryRun, e.left(), want)
		}
	}
}

func TestPruneKeepsImagePulledAgain(t *testing.T) {
	t.Parallel()
	k, e := newKeeper(t)
	e.pulled = map[string]bool{"sha256:lost": true}
	pruned, err := k.Prune(t.Context(), false)
	if err != nil || len(pruned.GetImages()) != 1 || pruned.GetFreedBytes() != 20 {
		t.Errorf("got %v, %v, want one image with 20 bytes", pruned, err)
	}
}

func TestNodeDiskUsage(t *testing.T) {
	t.Parallel()
	k, _ := newKeeper(t)
	d, err := k.Disk(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if d.GetTotalBytes() != 1000 || d.GetFreeBytes() != 500 || d.GetImageBytes() != 170 || d.GetReclaimableImageBytes() != 60 ||
		d.GetContainers() != 2 || d.GetContainerBytes() < 7+64<<10 || d.GetContainerBytes() > 127<<10 || d.GetOutputs() != 1 || d.GetKeptOutputBytes() != 7 || len(d.GetImages()) != 3 {
		t.Errorf("%v", d)
	}
	if d.GetOutputBytes() < 64<<10 || d.GetDataBytes() < 64<<10 || d.GetDataBytes() > 127<<10 {
		t.Errorf("got output %d bytes and data %d bytes, want at least 64 KiB each, without counting output twice", d.GetOutputBytes(), d.GetDataBytes())
	}
}

func TestUnusedImagesAreRemovedInBackground(t *testing.T) {
	t.Parallel()
	k, e := newKeeper(t)
	k.Retention = time.Nanosecond
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		k.Run(ctx)
	}()
	deadline := time.After(20 * time.Second)
	for gone := false; !gone; {
		select {
		case <-deadline:
			t.Fatal("Run removed no image within 20 s")
		case <-time.After(20 * time.Millisecond):
		}
		list, _ := e.Images(ctx)
		gone = len(list) == 1
	}
	cancel()
	<-ended
}
