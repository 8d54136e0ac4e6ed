package diskspace

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// cleanInterval is the time between searches for unused images. If the retention time is less
	// than 4 minutes, the interval is a quarter of the retention time, but at least 1 s.
	cleanInterval = time.Minute
	// cleanTimeout limits one search for images that no task needs, and their removal. If
	// containerd does not run, the search waits for containerd.
	cleanTimeout = 10 * time.Minute
)

// Engine stores images and containers.
type Engine interface {
	Images(ctx context.Context) ([]images.StoredImage, error)
	Measure(ctx context.Context, list []images.StoredImage) error
	NoteUnused(ctx context.Context, image images.StoredImage, since time.Time) error
	RemoveImages(ctx context.Context, list []images.StoredImage, decided time.Time) ([]images.StoredImage, error)
	ContainersImages(ctx context.Context) (map[string]bool, error)
	Written(ctx context.Context) (containers int, bytes int64, err error)
	Disk(ctx context.Context) (total, free uint64, err error)
}

// Options configures a Keeper.
type Options struct {
	Engine Engine
	// Tasks returns the current state of the node's tasks.
	Tasks func() []supervisor.TaskInfo
	// Kept, which may be nil, reports whether the managers want the node to keep an image. The mark of
	// such an image can be late, while the node gets another copy.
	Kept func(digest string) bool
	// Retention is how long an unused image is kept; 0 means forever.
	Retention time.Duration
	// DataDir is the agent's folder. OutputDir and VolumeDir are the folders of the tasks' output
	// and anonymous volumes, which may be inside DataDir. NamedVolumeDir is the folder of the named
	// volumes. Named volumes are not measured here, because they may be large: see
	// volumes.Store.Sizes.
	DataDir, OutputDir, VolumeDir, NamedVolumeDir string
	// BackupCopiesDir is in DataDir, and has the local copies for backups of stacks.
	BackupCopiesDir string
	Logger          *slog.Logger
	// Output is the stored output of tasks.
	Output Output
}

// Output is the stored output of tasks. logs.Store implements it.
type Output interface {
	// Free deletes the oldest output of tasks that do not exist any more, until it has deleted at least
	// this many bytes. It returns the number of deleted bytes.
	Free(bytes int64) int64
	// KeptSize returns the size of the output of tasks that do not exist any more.
	KeptSize() int64
}

// Keeper removes unused images and measures disk usage. It is safe for concurrent use.
type Keeper struct {
	Options
	removing sync.Mutex // held from a decision until its images are removed
	// outputDisk returns the size of the disk that has the tasks' output, which can be another disk than
	// that of the images.
	outputDisk func() (disk, error)
}

// New returns a keeper. It does nothing until a method is called.
func New(o Options) *Keeper {
	return &Keeper{Options: o, outputDisk: func() (disk, error) {
		var fs unix.Statfs_t
		err := unix.Statfs(o.OutputDir, &fs)
		total, free := workload.DiskSpace(&fs)
		return disk{total: total, free: free}, err
	}}
}

// Run frees disk space periodically until ctx ends: it removes unused images, and deletes old output if
// the disk is almost full.
func (k *Keeper) Run(ctx context.Context) {
	interval := cleanInterval
	if k.Retention > 0 {
		interval = max(min(cleanInterval, k.Retention/4), time.Second)
	}
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	logged := ""
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		err := k.clean(ctx, time.Now())
		switch {
		case err == nil:
			logged = ""
		case ctx.Err() == nil && err.Error() != logged:
			logged = err.Error()
			k.Logger.Warn("cannot free disk space; retrying", "error", err)
		}
	}
}

// clean removes the images that have been unused for too long. If the disk is almost full, it deletes
// old output, and then removes more images if this was not enough.
func (k *Keeper) clean(ctx context.Context, now time.Time) error {
	k.removing.Lock()
	defer k.removing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, cleanTimeout)
	defer cancel()
	failed := k.freeOutput()
	if k.Retention <= 0 {
		return failed
	}
	var d disk
	var err error
	if d.total, d.free, err = k.Engine.Disk(ctx); err != nil {
		return errors.Join(failed, err)
	}
	// The sizes of images matter only if the disk is almost full.
	images, err := k.images(ctx, d.fuller(highWater))
	if err != nil {
		return errors.Join(failed, err)
	}
	what := decide(images, d, k.Retention, now)
	for _, i := range what.reused {
		failed = errors.Join(failed, k.Engine.NoteUnused(ctx, i, time.Time{}))
	}
	for _, i := range what.unused {
		failed = errors.Join(failed, k.Engine.NoteUnused(ctx, i, now))
	}
	_, err = k.remove(ctx, what.remove, now)
	return errors.Join(failed, err)
}

// freeOutput deletes old output of tasks that do not exist any more if the disk is almost full.
func (k *Keeper) freeOutput() error {
	d, err := k.outputDisk()
	if err != nil {
		return fmt.Errorf("measure the disk that has the tasks' output: %w", err)
	}
	if !d.fuller(highWater) {
		return nil
	}
	if freed := k.Output.Free(d.excess(lowWater)); freed > 0 {
		k.Logger.Warn("deleted old output of removed tasks, because the disk is almost full", "bytes", freed)
	}
	return nil
}

func (k *Keeper) remove(ctx context.Context, list []images.StoredImage, decided time.Time) ([]images.StoredImage, error) {
	if len(list) == 0 {
		return nil, nil
	}
	removed, err := k.Engine.RemoveImages(ctx, list, decided)
	for _, i := range removed {
		k.Logger.Info("removed an unused image", "image", strings.Join(i.Names, " "), "digest", i.Digest)
	}
	return removed, err
}

// images returns all images, and whether each of them is used. It lists the images before the
// tasks. So if a task arrives between the two steps, its image counts as used.
func (k *Keeper) images(ctx context.Context, measured bool) ([]image, error) {
	list, err := k.Engine.Images(ctx)
	if err != nil {
		return nil, err
	}
	if measured {
		if err := k.Engine.Measure(ctx, list); err != nil {
			return nil, err
		}
	}
	used, err := k.Engine.ContainersImages(ctx)
	if err != nil {
		return nil, err
	}
	kept := map[string]bool{}
	for _, t := range k.Tasks() {
		in := used
		if lifecycle.Ended(t.Status.GetState()) {
			in = kept
		}
		in[images.FullName(t.Image)] = true
		if t.ImageDigest != "" {
			in[t.ImageDigest] = true
		}
	}
	images := make([]image, 0, len(list))
	for _, i := range list {
		i.Copy = i.Copy || i.JustPushed || k.Kept != nil && k.Kept(i.Digest)
		images = append(images, image{StoredImage: i, used: contains(used, i), kept: contains(kept, i)})
	}
	return images, nil
}

// contains reports whether a set contains an image's digest or one of its names.
func contains(wanted map[string]bool, i images.StoredImage) bool {
	if wanted[i.Digest] {
		return true
	}
	for _, name := range i.Names {
		if wanted[name] {
			return true
		}
	}
	return false
}

// Prune removes all unused images and returns them. With dryRun it only returns them.
func (k *Keeper) Prune(ctx context.Context, dryRun bool) (*warrenv1.PrunedImages, error) {
	k.removing.Lock()
	defer k.removing.Unlock()
	now := time.Now()
	images, err := k.images(ctx, true)
	if err != nil {
		return nil, err
	}
	gone := unusedImages(images)
	if !dryRun {
		gone, err = k.remove(ctx, gone, now)
	}
	left, pruned := newPieces(images), &warrenv1.PrunedImages{}
	for _, i := range gone {
		pruned.FreedBytes += left.drop(i.Pieces)
		pruned.Images = append(pruned.Images, stored(image{StoredImage: i}))
	}
	return pruned, err
}

// Disk returns how the space on the node's disk is used.
func (k *Keeper) Disk(ctx context.Context) (*warrenv1.NodeDisk, error) {
	usage := &warrenv1.NodeDisk{}
	var err error
	if usage.TotalBytes, usage.FreeBytes, err = k.Engine.Disk(ctx); err != nil {
		return nil, err
	}
	images, err := k.images(ctx, true)
	if err != nil {
		return nil, err
	}
	all, left := map[string]int64{}, newPieces(images)
	for _, i := range images {
		maps.Copy(all, i.Pieces)
		if !i.used && !i.Copy {
			usage.ReclaimableImageBytes += left.drop(i.Pieces)
		}
		usage.Images = append(usage.Images, stored(i))
	}
	for _, size := range all {
		usage.ImageBytes += uint64(size)
	}
	containers, written, err := k.Engine.Written(ctx)
	if err != nil {
		return nil, err
	}
	volumes, _, err := measure(ctx, k.VolumeDir)
	if err != nil {
		return nil, fmt.Errorf("measure the size of the tasks' volumes: %w", err)
	}
	usage.Containers, usage.ContainerBytes = uint32(containers), uint64(written)+volumes
	if usage.OutputBytes, usage.Outputs, err = measure(ctx, k.OutputDir); err != nil {
		return nil, fmt.Errorf("measure the size of the tasks' output: %w", err)
	}
	usage.KeptOutputBytes = uint64(k.Output.KeptSize())
	if usage.DataBytes, _, err = measure(ctx, k.DataDir, k.OutputDir, k.VolumeDir, k.NamedVolumeDir, k.BackupCopiesDir); err != nil {
		return nil, fmt.Errorf("measure the size of the agent's data: %w", err)
	}
	usage.Folders = append([]*warrenv1.FolderUsage{
		{Path: k.DataDir, Bytes: usage.GetDataBytes()}, {Path: k.OutputDir, Bytes: usage.GetOutputBytes()}, {Path: k.VolumeDir, Bytes: volumes},
	}, k.neighbours(ctx)...)
	if copies, _, _ := measure(ctx, k.BackupCopiesDir); copies > 0 { // after an error, it is a lower bound
		usage.DataBytes += copies
		usage.Folders = append(usage.Folders, &warrenv1.FolderUsage{Path: k.BackupCopiesDir, Bytes: copies})
	}
	return usage, nil
}

// neighbours measures the folders that Warren's other daemons have beside the agent's folder by default. It
// omits those that are empty, missing or cannot be read.
func (k *Keeper) neighbours(ctx context.Context) (folders []*warrenv1.FolderUsage) {
	for _, name := range []string{"manager", "backups", "ingress", "mirror"} {
		path := filepath.Join(filepath.Dir(k.DataDir), name)
		if bytes, _, err := measure(ctx, path); err == nil && bytes > 0 && path != k.DataDir {
			folders = append(folders, &warrenv1.FolderUsage{Path: path, Bytes: bytes})
		}
	}
	return folders
}

func stored(i image) *warrenv1.StoredImage {
	usage := &warrenv1.StoredImage{Names: i.Names, Digest: i.Digest, Bytes: uint64(i.Bytes()), Used: i.used, Pulled: i.Pulled, Copy: i.Copy}
	if !i.used && !i.UnusedSince.IsZero() {
		usage.UnusedSince = timestamppb.New(i.UnusedSince)
	}
	return usage
}
