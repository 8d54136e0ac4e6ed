package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"syscall"
	"time"

	"github.com/containerd/containerd/v2/client"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/vishvananda/netns"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/image"
)

const (
	// askPause is the time between two requests, and so the precision of a measured pause.
	askPause = 5 * time.Millisecond
	// askAtMost limits a request. Otherwise a lost packet would be sent again only after a second.
	askAtMost = 50 * time.Millisecond
)

// measurePause measures for how long a client on another node gets no answer while the only task of a
// service with a volume is replaced, with order stop-first. Each update has an image with a layer that
// the node does not have. The floor is the time from the program's stop signal until a new container
// of the same program answers, with an image that is unpacked already.
func measurePause(ctx context.Context, b *bench) (err error) {
	c, err := b.startCluster(ctx, maxNodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	f, err := newFloor(ctx, b.machine)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.close()) }()
	from, err := c.caller(ctx, b.machine.image)
	if err != nil {
		return err
	}
	s := served("db", b.machine.image)
	s.GetReplicated().Replicas = 1
	// Another node would get a second copy of each image, with the processors and the disk of this one.
	s.Placement.Constraints = []string{"node.hostname == " + c.agents[0].name}
	s.Task.Container.Mounts = []*warrenv1.Mount{{Type: warrenv1.MountType_MOUNT_TYPE_VOLUME, Source: "db", Target: "/data"}}
	s.Update = &warrenv1.UpdatePolicy{Order: warrenv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, Monitor: durationpb.New(0)}
	if err := errors.Join(c.create(ctx, s), c.converged(ctx, "db")); err != nil {
		return err
	}
	url, err := c.url(ctx, "db")
	if err != nil {
		return err
	}
	for _, mebibytes := range []int64{1, 256} {
		var pauses, floors, extras, updates []time.Duration
		for round := range b.rounds {
			name, err := b.machine.pushLarge(ctx, fmt.Sprintf("%d-%d", mebibytes, round), mebibytes<<20)
			if err != nil {
				return err
			}
			least, err := f.restart(ctx)
			if err != nil {
				return fmt.Errorf("floor: %w", err)
			}
			begin := time.Now()
			pause, err := longestPause(ctx, from, url, func() error {
				return c.updateAndWait(ctx, "db", func(s *warrenv1.ServiceSpec) { s.Task.Container.Image = name })
			})
			if err != nil {
				return err
			}
			if c.wentBack(ctx, "db") == nil {
				return fmt.Errorf("the update to %s was rolled back", name)
			}
			pauses, floors, extras = append(pauses, pause), append(floors, least), append(extras, pause-least)
			updates = append(updates, time.Since(begin))
		}
		b.row(fmt.Sprintf("pause_%dmib_ms", mebibytes), milliseconds(median(pauses)), "ms", fmt.Sprintf(
			"without an answer, of an update that took %v", median(updates).Round(time.Millisecond)))
		b.row(fmt.Sprintf("pause_%dmib_extra_ms", mebibytes), milliseconds(median(extras)), "ms", fmt.Sprintf(
			"more than the floor of %v", median(floors).Round(time.Millisecond)))
	}
	return c.clean(ctx, "db", "caller")
}

// pushLarge pushes the test image with a new layer of this size, and returns its name.
func (h *host) pushLarge(ctx context.Context, tag string, size int64) (string, error) {
	large, err := image.Enlarge(h.built, size)
	if err != nil {
		return "", err
	}
	transport := h.underlay.transport()
	defer transport.CloseIdleConnections()
	name := h.registryAddress() + "/large:" + tag
	return name, image.Push(ctx, large, name, transport)
}

// restart starts a server, and returns the time from its stop signal to the first answer of its
// replacement. The old container is removed only after that.
func (f *floor) restart(ctx context.Context) (took time.Duration, err error) {
	ctx = namespaces.WithNamespace(ctx, floorNamespace)
	var tasks []client.Task
	defer func() {
		for _, task := range tasks {
			err = errors.Join(err, f.remove(ctx, task))
		}
	}()
	serve := func() error {
		f.serial++
		task, err := f.run(ctx, f.serial, oci.WithProcessArgs("/hello", "serve"))
		if task != nil {
			tasks = append(tasks, task)
		}
		if err != nil {
			return err
		}
		return askUntilAnswer(ctx, f.net.handle, fmt.Sprintf("http://%s:%d/quiet", floorAddress(f.serial), webPort))
	}
	if err := serve(); err != nil {
		return 0, err
	}
	ended, err := tasks[0].Wait(ctx)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := tasks[0].Kill(ctx, syscall.SIGTERM); err != nil {
		return 0, err
	}
	<-ended
	err = serve()
	return time.Since(begin), err
}

// longestPause returns the longest time between two answers from before a change until after it.
func longestPause(ctx context.Context, from netns.NsHandle, url string, change func() error) (longest time.Duration, err error) {
	if err := askUntilAnswer(ctx, from, url); err != nil {
		return 0, err
	}
	changed := make(chan error, 1)
	go func() { changed <- change() }()
	for last, ended := time.Now(), false; !ended && err == nil; last = time.Now() {
		ended = len(changed) > 0
		time.Sleep(askPause)
		err = askUntilAnswer(ctx, from, url)
		longest = max(longest, time.Since(last))
	}
	return longest, errors.Join(err, <-changed)
}

// askUntilAnswer sends requests, each on a new connection, until one succeeds.
func askUntilAnswer(ctx context.Context, from netns.NsHandle, url string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	asker := &http.Client{Timeout: askAtMost, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			c, err := dial(ctx, from, addr)
			if tcp, is := c.(*net.TCPConn); is {
				// The kernel tracks a connection for 10 s after a reset, and for 2 min otherwise. All nodes
				// share this table here, and each of them reads it when a task stops.
				_ = tcp.SetLinger(0)
			}
			return c, err
		},
	}}
	for {
		err := askOnce(ctx, asker, url)
		if err == nil || ctx.Err() != nil {
			return err
		}
		time.Sleep(askPause)
	}
}
