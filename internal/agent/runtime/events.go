package runtime

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	events "github.com/containerd/containerd/api/events"
	coreevents "github.com/containerd/containerd/v2/core/events"
	"github.com/containerd/typeurl/v2"

	"github.com/cuemby/warren/internal/agent/workload"
)

const (
	exitTopic = "/tasks/exit"
	// oomTopic is the topic of containerd's events about processes that the kernel kills for lack
	// of memory.
	oomTopic = "/tasks/oom"
	// helloTopic is the topic of events that the agent itself publishes, to find out whether a
	// subscription works.
	helloTopic = "/warren/hello"
	// imageTopics matches the topics of containerd's events about image names.
	imageTopics = "^/images/"
)

// Events calls the function `on` for each event, one at a time, until ctx ends, and returns the
// error of ctx. The first event, and the first one after each restart of containerd, is a Resync.
func (r *Runtime) Events(ctx context.Context, on func(workload.Event)) error {
	ctx = r.context(ctx)
	queue := make(chan workload.Event)
	var drains sync.WaitGroup
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		r.keepSubscribed(ctx, queue, &drains)
		drains.Wait()
	}()
	for {
		select {
		case e := <-queue:
			on(e)
		case <-ended:
			return ctx.Err()
		}
	}
}

// keepSubscribed subscribes to containerd's events, and subscribes again whenever the subscription
// breaks, until ctx ends.
func (r *Runtime) keepSubscribed(ctx context.Context, queue chan<- workload.Event, drains *sync.WaitGroup) {
	const shortest, longest = 20 * time.Millisecond, 250 * time.Millisecond
	pause, away := shortest, false
	for {
		heard, err := r.subscribe(ctx, queue, drains)
		if ctx.Err() != nil {
			return
		}
		if heard {
			pause, away = shortest, false
		}
		if !away {
			away = true
			r.logger.Warn("containerd's event stream ended; reconnecting", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		}
		pause = min(2*pause, longest)
	}
}

// subscribe subscribes to containerd's events and passes them to queue until the subscription
// breaks. The result `heard` reports whether the subscription ever worked.
func (r *Runtime) subscribe(ctx context.Context, queue chan<- workload.Event, drains *sync.WaitGroup) (heard bool, err error) {
	outer := ctx
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	service := r.client.EventService()
	mine := `namespace=="` + r.options.Namespace + `"`
	stream, failed := service.Subscribe(ctx, mine+`,topic=="`+exitTopic+`"`, mine+`,topic=="`+oomTopic+`"`, mine+`,topic=="`+helloTopic+`"`, mine+`,topic~="`+imageTopics+`"`)

	// containerd does not report when a subscription has started. So publish test events until the
	// subscription delivers one of them.
	hello := strconv.FormatInt(time.Now().UnixNano(), 36)
	again := time.NewTicker(20 * time.Millisecond)
	defer again.Stop()
	var greetings sync.WaitGroup
	defer greetings.Wait()
	defer cancel()
	greeted := make(chan error, 1)
	greet := func() {
		greetings.Go(func() {
			if err := service.Publish(ctx, helloTopic, &events.ContainerCreate{ID: hello}); err != nil {
				select {
				case greeted <- err:
				default:
				}
			}
		})
	}
	greet()
	for {
		select {
		case <-ctx.Done():
			return heard, ctx.Err()
		case err := <-failed:
			if err == nil {
				err = errors.New("containerd closed the event stream")
			}
			return heard, err
		case err := <-greeted:
			if !heard {
				return heard, fmt.Errorf("publish a test event: %w", err)
			}
		case <-again.C:
			greet()
		case envelope := <-stream:
			event, err := decode(envelope)
			if err != nil {
				r.logger.Warn("cannot decode an event of containerd", "topic", envelope.Topic, "error", err)
				continue
			}
			switch event := event.(type) {
			case *events.ContainerCreate:
				if event.ID == hello && !heard {
					heard = true
					again.Stop()
					r.Images.NoteChange()
					if !send(outer, queue, workload.Resync{}) {
						return heard, outer.Err()
					}
				}
			case *events.ImageCreate, *events.ImageUpdate, *events.ImageDelete:
				r.Images.NoteChange()
			case *events.TaskOOM:
				drains.Go(func() {
					if killed, some := r.awaitKills(outer, event.ContainerID); some {
						send(outer, queue, killed)
					}
				})
			case *events.TaskExit:
				if event.ID != event.ContainerID || !r.expects(event.ContainerID, event.Pid) {
					continue // an additional process, or a process that was replaced or removed
				}
				at := event.ExitedAt.AsTime()
				// Handle the exit in the background: waiting for the last output of one container
				// must not delay the exit of another container.
				drains.Go(func() {
					exit := r.exit(event.ContainerID, event.ExitStatus, at)
					r.drain(outer, event.ContainerID)
					send(outer, queue, exit)
				})
			}
		}
	}
}

func decode(envelope *coreevents.Envelope) (any, error) {
	if envelope == nil || envelope.Event == nil {
		return nil, errors.New("the event is empty")
	}
	return typeurl.UnmarshalAny(envelope.Event)
}

func send(ctx context.Context, queue chan<- workload.Event, e workload.Event) bool {
	select {
	case queue <- e:
		return true
	case <-ctx.Done():
		return false
	}
}
