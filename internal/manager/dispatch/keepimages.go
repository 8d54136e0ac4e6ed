package dispatch

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/dispatch/imagecopies"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// reportTime is how long a new leader waits for the nodes' reports about their images before it
	// decides which node keeps which image. Otherwise nodes would get images that other nodes have.
	reportTime = 10 * time.Second
	// planInterval is the shortest time between two plans. A plan that takes long is made less often:
	// planning takes at most a part of 1/planShare of the time.
	planInterval = 200 * time.Millisecond
	planShare    = 50
	// copyTime is how long another node may need for its copy of a new image before users learn that there
	// is none.
	copyTime = 5 * time.Minute
)

// markCopies makes planCopies check which images the nodes must keep.
func (l *leadership) markCopies() {
	select {
	case l.copiesDue <- struct{}{}:
	default:
	}
}

// planCopies tells the nodes which images they must keep, until the leadership ends.
func (l *leadership) planCopies() error {
	timer := time.NewTimer(reportTime)
	defer timer.Stop()
	var forecast imagecopies.Forecast
	var told map[*session]bool // the sessions that have the last plan
	for {
		select {
		case <-timer.C:
		case <-l.ctx.Done():
			return l.ctx.Err()
		}
		select {
		case <-l.copiesDue:
		case <-l.ctx.Done():
			return l.ctx.Err()
		}
		began, s := time.Now(), l.store.Snapshot()
		// A node gets only plans that know its images. Another plan would let it delete the last copy of one.
		l.mu.Lock()
		reported := maps.Clone(l.held)
		l.mu.Unlock()
		images := slices.Concat(imagecopies.Pushed(s), imagecopies.OfFiles(s), imagecopies.OfServices(s), imagecopies.OfSchedules(s))
		plan := imagecopies.Plan(s, images, l.imageReports())
		if plan == nil {
			plan = map[string][]*warrenv1.KeepImage{}
		}
		upcoming := forecast.Upcoming(s, began)
		l.mu.Lock()
		before := told
		told = make(map[*session]bool, len(l.sessions))
		for node, session := range l.sessions {
			if reported[node] == nil || l.held[node] == nil {
				continue
			}
			same := slices.EqualFunc(l.keeps[node], plan[node], equalImage) && slices.Equal(l.upcoming[node], upcoming[node])
			if told[session] = true; !before[session] || !same {
				session.keepImages(plan[node], upcoming[node])
			}
		}
		l.keeps, l.upcoming = plan, upcoming
		l.mu.Unlock()
		timer.Reset(max(planInterval, planShare*time.Since(began)))
	}
}

func equalImage(a, b *warrenv1.KeepImage) bool { return proto.Equal(a, b) }

// keepImages tells the agent which images the node must keep, and which it will probably need.
func (s *session) keepImages(images []*warrenv1.KeepImage, upcoming []string) {
	s.mu.Lock()
	s.keep = &warrenv1.KeepImages{Images: images, Upcoming: upcoming}
	s.mu.Unlock()
	s.wakeSender()
}

// imageReports returns what the nodes have reported about their images.
func (l *leadership) imageReports() *imagecopies.Reports {
	l.mu.Lock()
	defer l.mu.Unlock()
	return imagecopies.NewReports(pairs(l.held, maps.Values), pairs(l.missing, slices.Values))
}

// pairs iterates over the elements of all nodes' lists, with the ids of the nodes.
func pairs[L, T any](lists map[string]L, values func(L) iter.Seq[T]) iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		for node, list := range lists {
			for element := range values(list) {
				if !yield(node, element) {
					return
				}
			}
		}
	}
}

// keeps reports whether a node must keep an image, although perhaps no task of it needs the image.
func (d *Dispatcher) keeps(node, digest string) bool {
	l, _ := d.current()
	if l == nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.keeps[node], func(i *warrenv1.KeepImage) bool { return strings.HasSuffix(i.GetImage(), "@"+digest) })
}

// expectedImages returns the images that a node gets for tasks which are not assigned to it yet.
func (d *Dispatcher) expectedImages(s state.Snapshot, node string) []string {
	images := imagecopies.Arriving(s, node)
	if l, _ := d.current(); l != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		images = append(images, l.upcoming[node]...)
	}
	return images
}

// ImageCauses explains that only one node has the image of a service, although other nodes may run the
// service.
func (d *Dispatcher) ImageCauses(s state.Snapshot, service *warrenv1.Service, now time.Time) []*warrenv1.Cause {
	l, _ := d.current()
	if l == nil {
		return nil
	}
	single, once := imagecopies.ExistsOnce(s, service, l.imageReports())
	created := s.Revision(service.GetMeta().GetId(), service.GetRevision()).GetMeta().GetCreatedAt().AsTime()
	if !once || single.Reason == nil && now.Sub(created) < copyTime {
		return nil
	}
	cause := &warrenv1.Cause{
		Message: fmt.Sprintf("only node %s has the image %s: if this node and the registry are lost, no other node can run the service", s.Hostname(single.Node), texts.ShortDigests(single.Image)),
		Remedy:  "run `warrenctl network check`: another node should get a copy within minutes",
	}
	if single.Postponed {
		cause.Remedy = "wait for the end of the service's rollout: another node then gets a copy"
	}
	if single.Reason != nil {
		other := s.Hostname(single.Other)
		cause.Message += fmt.Sprintf("; node %s cannot keep a copy: %s", other, reason.Text(single.Reason))
		if single.Reason.GetCode() == warrenv1.ReasonCode_REASON_CODE_DISK_FULL {
			cause.Remedy = fmt.Sprintf("free space on node %s: `warrenctl system df --disks --node %[1]s` shows what uses it", other)
		}
	}
	return []*warrenv1.Cause{cause}
}
