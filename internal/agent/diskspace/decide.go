package diskspace

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/agent/images"
)

const (
	// If more than highWater of the disk is in use, images are removed before their retention time
	// is over, until only lowWater is in use.
	highWater = 0.85
	lowWater  = 0.80
)

// image is a stored image, with what is known about its use.
type image struct {
	images.StoredImage
	// used is true if a task or a container needs the image.
	used bool
	// kept is true if the image was used by a task that has ended but is still recorded. A rollback
	// may need such an image again.
	kept bool
}

// disk is the file system that holds the images. A total of 0 means that its size is unknown.
type disk struct{ total, free uint64 }

func (d disk) fuller(than float64) bool { return d.excess(than) > 0 }

// excess returns how many bytes must be deleted so that at most this part of the disk is in use. It is
// not positive if nothing must be deleted.
func (d disk) excess(part float64) int64 {
	return int64(math.Ceil(float64(d.total-min(d.free, d.total)) - part*float64(d.total)))
}

// decision lists the images to remove, and the images whose mark as unused must change.
type decision struct {
	// unused contains the images to mark as unused from now on. The field `reused` contains the
	// images that are used again although they have this mark, so the mark must be removed.
	unused, reused []images.StoredImage
	remove         []images.StoredImage
}

// decide returns which images to remove, and which to mark as unused or as used again. An image
// that an agent has pulled is removed after it was unused for the retention time. On an almost full
// disk, unused images are removed earlier, beginning with the image that was unused for the longest
// time. But images with the field `kept` always stay for the retention time. A retention of 0
// disables removal. Images that were not pulled by an agent, and those that the managers want to keep on
// this node, are never removed.
func decide(images []image, d disk, retention time.Duration, now time.Time) (what decision) {
	if retention <= 0 {
		return what
	}
	left := newPieces(images)
	var waiting []image // images that were not unused long enough to be removed
	for _, i := range images {
		needed := i.used || i.Copy
		switch {
		case needed && !i.UnusedSince.IsZero():
			what.reused = append(what.reused, i.StoredImage)
		case needed || !i.Pulled:
		case i.UnusedSince.IsZero() || i.UnusedSince.After(now): // the clock was set back
			what.unused = append(what.unused, i.StoredImage)
			i.UnusedSince = now
			waiting = append(waiting, i)
		case now.Sub(i.UnusedSince) >= retention:
			what.remove = append(what.remove, i.StoredImage)
			d.free += left.drop(i.Pieces)
		default:
			waiting = append(waiting, i)
		}
	}
	if !d.fuller(highWater) {
		return what
	}
	slices.SortStableFunc(waiting, func(a, b image) int {
		return cmp.Or(a.UnusedSince.Compare(b.UnusedSince), cmp.Compare(a.Digest, b.Digest))
	})
	for _, i := range waiting {
		if !d.fuller(lowWater) {
			break
		}
		if !i.kept {
			what.remove = append(what.remove, i.StoredImage)
			d.free += left.drop(i.Pieces)
		}
	}
	return what
}

// unusedImages returns the images that no task or container needs, whoever pulled them, except those that
// the managers want to keep on this node.
func unusedImages(images []image) (list []images.StoredImage) {
	for _, i := range images {
		if !i.used && !i.Copy {
			list = append(list, i.StoredImage)
		}
	}
	return list
}

// pieces counts how many images contain each piece (layer), to compute what a removal frees.
type pieces map[string]int

func newPieces(images []image) pieces {
	p := pieces{}
	for _, i := range images {
		for name := range i.Pieces {
			p[name]++
		}
	}
	return p
}

// drop removes an image from the counts. It returns how many bytes the removal of the image frees:
// the size of the pieces that no other image contains.
func (p pieces) drop(of map[string]int64) (freed uint64) {
	for name, size := range of {
		if p[name]--; p[name] == 0 {
			freed += uint64(size)
		}
	}
	return freed
}
