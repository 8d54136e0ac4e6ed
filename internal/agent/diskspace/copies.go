package diskspace

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// The time between two attempts to get an image for which there was no source or no room doubles from
	// firstRetry to copyRetry.
	firstRetry = 2 * time.Second
	copyRetry  = time.Minute
	// urgentFirst is how long an image waits at most for the transfers of more urgent images.
	urgentFirst = time.Minute
	// startPause is the time between two checks whether a new agent has listed its images.
	startPause = time.Second
)

// CopyEngine stores images for other nodes. The runtime implements it.
type CopyEngine interface {
	Images(ctx context.Context) ([]images.StoredImage, error)
	Held() (images []*warrenv1.HeldImage, missing []*warrenv1.MissingImage, known bool)
	SetMissing(missing []*warrenv1.MissingImage)
	NoteCopy(ctx context.Context, image images.StoredImage, keep bool) error
	Copy(ctx context.Context, image string, whole bool) error
	Pull(ctx context.Context, image string, progress func(string)) (workload.Image, error)
	AwaitPulls(ctx context.Context)
	CheckRoom(ctx context.Context, size uint64, free float64) error
}

// Copies gets and keeps the images that the managers want to keep on this node, so that the cluster does
// not lose them with another node. It also gets the images of tasks that wait. It is safe for concurrent use.
type Copies struct {
	Engine CopyEngine
	// Tasks returns the current state of the node's tasks.
	Tasks  func() []supervisor.TaskInfo
	Logger *slog.Logger

	due, upcomingDue chan struct{} // readable if the list has changed
	prefetching      chan struct{} // full while Prefetch has images to pull

	failures map[string]*failure // by digest; only Run uses it

	mu   sync.Mutex
	keep *warrenv1.KeepImages // nil before the first list
	// fetching is the last image of Prefetch, and stopFetching ends its pull.
	fetching     string
	stopFetching context.CancelFunc
}

// failure is the last attempt to get an image, which has failed.
type failure struct {
	reason *warrenv1.Reason
	wait   time.Duration
	until  time.Time // the end of the wait
}

// NewCopies returns Copies that change nothing before the first call of Keep.
func NewCopies(engine CopyEngine, tasks func() []supervisor.TaskInfo, logger *slog.Logger) *Copies {
	return &Copies{
		Engine: engine, Tasks: tasks, Logger: logger,
		due: make(chan struct{}, 1), upcomingDue: make(chan struct{}, 1), prefetching: make(chan struct{}, 1),
		failures: map[string]*failure{},
	}
}

// Keep receives the images that the managers want to keep on this node. It does not block.
func (c *Copies) Keep(images *warrenv1.KeepImages) {
	c.mu.Lock()
	c.keep = images
	c.stopUnwanted()
	c.mu.Unlock()
	for _, due := range []chan struct{}{c.due, c.upcomingDue} {
		select {
		case due <- struct{}{}:
		default:
		}
	}
}

// Keeps reports whether the managers want to keep an image on this node.
func (c *Copies) Keeps(digest string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.keep.GetImages(), func(image *warrenv1.KeepImage) bool { return digestOf(image) == digest })
}

// Run gets missing images until ctx ends.
func (c *Copies) Run(ctx context.Context) {
	var retry <-chan time.Time
	for {
		select {
		case <-c.due:
		case <-retry:
		case <-ctx.Done():
			return
		}
		if _, _, known := c.Engine.Held(); !known { // the agent has just started
			retry = time.After(startPause)
			continue
		}
		c.mu.Lock()
		keep := c.keep
		c.mu.Unlock()
		next, err := c.apply(ctx, keep.GetImages())
		if err != nil && ctx.Err() == nil {
			c.Logger.Warn("cannot update the images that this node keeps for other nodes; retrying", "error", err)
		}
		if retry = nil; err != nil {
			retry = time.After(copyRetry)
		} else if !next.IsZero() {
			retry = time.After(time.Until(next))
		}
	}
}

// apply marks the images to keep, and gets those that are missing. It returns when it must be
// repeated, or the zero time.
func (c *Copies) apply(ctx context.Context, keep []*warrenv1.KeepImage) (next time.Time, err error) {
	wanted := map[string]bool{}
	for _, image := range keep {
		wanted[digestOf(image)] = true
	}
	stored, err := c.Engine.Images(ctx)
	if err != nil {
		return next, err
	}
	for _, image := range stored {
		if image.Copy != wanted[image.Digest] {
			if err := c.Engine.NoteCopy(ctx, image, wanted[image.Digest]); err != nil {
				return next, err
			}
		}
	}
	for _, image := range keep {
		digest := digestOf(image)
		if c.has(image) {
			delete(c.failures, digest)
		} else if f := c.failures[digest]; f == nil || !time.Now().Before(f.until) {
			if !strings.HasPrefix(image.GetImage(), specs.FilesRegistry+"/") { // a deploy waits for the copy of its files
				c.yield(ctx)
			}
			err := c.get(ctx, image)
			if ctx.Err() != nil {
				return next, ctx.Err()
			}
			c.record(image, err)
		}
	}
	// An image stays in the report during its wait, even if the managers have chosen another node because of
	// the report. Otherwise they would choose this node again at once.
	var missing []*warrenv1.MissingImage
	for _, digest := range slices.Sorted(maps.Keys(c.failures)) {
		switch f := c.failures[digest]; {
		case wanted[digest] || time.Now().Before(f.until):
			missing = append(missing, &warrenv1.MissingImage{Digest: digest, Reason: f.reason})
			next = times.Earlier(next, f.until)
		case time.Since(f.until) > copyRetry:
			delete(c.failures, digest)
		}
	}
	c.Engine.SetMissing(missing)
	return next, nil
}

// record stores and logs the result of an attempt to get an image. It logs a series of failures only once.
func (c *Copies) record(image *warrenv1.KeepImage, err error) {
	digest := digestOf(image)
	if err == nil {
		delete(c.failures, digest)
		c.Logger.Info("keeps a copy of an image for other nodes", "image", image.GetImage())
		return
	}
	f := &failure{reason: reason.FromError(err), wait: firstRetry}
	if last := c.failures[digest]; last != nil {
		f.wait = min(2*last.wait, copyRetry)
	} else {
		c.Logger.Info("cannot keep a copy of an image for other nodes; retrying", "image", image.GetImage(), "error", err)
	}
	f.until, c.failures[digest] = time.Now().Add(f.wait), f
}

// freeBesidePushed is the part of the disk that must stay free beside the copy of a pushed image.
const freeBesidePushed = 0.05

// get gets an image, unless the disk would become so full that images would have to be removed. The
// image needs room for its layers, and, if a task needs it later, for the unpacked layers.
//
// No registry can replace a pushed image, so its copy may fill the disk about as far as a push may.
func (c *Copies) get(ctx context.Context, image *warrenv1.KeepImage) error {
	size, free := 3*image.GetSizeBytes(), 1-highWater
	if image.GetWhole() {
		size, free = image.GetSizeBytes(), freeBesidePushed
	}
	if err := c.Engine.CheckRoom(ctx, size, free); err != nil {
		return err
	}
	if err := c.Engine.Copy(ctx, image.GetImage(), image.GetWhole()); err != nil {
		return err
	}
	stored, err := c.Engine.Images(ctx)
	for _, i := range stored {
		if i.Digest == digestOf(image) {
			return c.Engine.NoteCopy(ctx, i, true)
		}
	}
	return err
}

func digestOf(image *warrenv1.KeepImage) string {
	_, digest, _ := strings.Cut(image.GetImage(), "@")
	return digest
}

// has reports whether the node has an image, with all blobs that it must have.
func (c *Copies) has(image *warrenv1.KeepImage) bool {
	held, _, _ := c.Engine.Held()
	return slices.ContainsFunc(held, func(h *warrenv1.HeldImage) bool {
		return h.GetDigest() == digestOf(image) && (h.GetWhole() || !image.GetWhole())
	})
}

// yield waits until the node has the images of its current and waiting tasks, so that a copy does not
// delay them.
func (c *Copies) yield(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, urgentFirst)
	defer cancel()
	select {
	case c.prefetching <- struct{}{}:
		<-c.prefetching
	case <-ctx.Done():
	}
	c.Engine.AwaitPulls(ctx)
}
