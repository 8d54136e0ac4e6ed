package notifier

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/alerts"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/clusterspec"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// gather is the time between the first new problem and the message. The problems of this time
	// arrive in one message, for example those of all services that need a lost node.
	gather = 5 * time.Second
	// The services of a lost node get their alerts after condition.OutageTime, which is as long as gather.
	// gatherMargin gives the control loop the time to write them.
	gatherMargin = 200 * time.Millisecond
	// The wait after a failed message: its first value and its maximum. It doubles with each failure.
	firstWait = 10 * time.Second
	lastWait  = 10 * time.Minute
	// writeWait is the wait before a result is proposed again.
	writeWait = time.Second
)

// Options configures a Worker.
type Options struct {
	Store    *state.Store
	Proposer state.Proposer
	Sender   *Sender
	Logger   *slog.Logger
	// Sent, which may be nil, receives the alerts that a receiver has accepted.
	Sent func(s state.Snapshot, receiver string, alerts []*warrenv1.Alert)
}

// Worker sends the messages that the state contains.
type Worker struct{ o Options }

// New returns a Worker.
func New(o Options) *Worker { return &Worker{o} }

// Run sends messages until ctx ends.
func (w *Worker) Run(ctx context.Context) error {
	var active sync.WaitGroup
	defer active.Wait()
	busy, done := map[string]context.CancelFunc{}, make(chan string)
	for {
		s, feed := w.o.Store.Watch()
		for name, cancel := range busy {
			if receiverOf(s, name) == nil {
				cancel() // if the receiver is created again, its messages must not wait for the next attempt
			}
		}
		for _, receiver := range s.Cluster().GetSpec().GetAlerts() {
			name := receiver.GetName()
			if busy[name] != nil || receiverOf(s, name) == nil || len(clusterspec.Waiting(s.Cluster().GetAlerts(), name)) == 0 {
				continue
			}
			delivering, cancel := context.WithCancel(ctx)
			busy[name] = cancel
			active.Go(func() {
				defer cancel()
				w.deliver(delivering, name)
				select {
				case done <- name:
				case <-ctx.Done():
				}
			})
		}
		select {
		case name := <-done:
			delete(busy, name)
		case <-feed.Ready():
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// receiverOf returns the receiver with this name, or nil if it does not exist or is paused.
func receiverOf(s state.Snapshot, name string) *warrenv1.AlertReceiver {
	if r := clusterspec.Receiver(s.Cluster().GetSpec(), name); !r.GetPaused() {
		return r
	}
	return nil
}

// deliver sends a receiver one message about everything that is pending. It tries again until the
// receiver accepts the message, nothing is pending any more, or ctx ends.
func (w *Worker) deliver(ctx context.Context, name string) {
	wait := gather + gatherMargin
	for retry := firstWait; times.Wait(ctx, wait); retry = min(2*retry, lastWait) {
		var batch alerts.Batch
		s, written := w.write(ctx, func(s state.Snapshot, t *state.Transaction) { batch = alerts.Prepare(s, t, name, time.Now()) })
		receiver := receiverOf(s, name)
		if !written || receiver == nil || len(batch.Alerts) == 0 {
			return
		}
		accepted, err := w.o.Sender.Send(ctx, s, receiver, batch.Alerts)
		if w.o.Sent != nil {
			w.o.Sent(s, name, batch.Alerts[:len(accepted)])
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			w.o.Logger.Warn("could not send an alert", "receiver", name, "error", err)
		}
		w.write(ctx, func(s state.Snapshot, t *state.Transaction) { batch.Record(s, t, len(accepted), err, time.Now()) })
		if err == nil {
			return
		}
		if len(accepted) > 0 {
			retry = firstWait
		}
		wait = retry
	}
}

// write proposes the transaction that `build` creates from a snapshot, and returns this snapshot. It tries
// again until it succeeds or ctx ends.
func (w *Worker) write(ctx context.Context, build func(state.Snapshot, *state.Transaction)) (s state.Snapshot, written bool) {
	for {
		s = w.o.Store.Snapshot()
		t := state.New(time.Now())
		if build(s, t); t.Len() == 0 {
			return s, true
		}
		refused, err := w.o.Proposer.Propose(ctx, t)
		if err == nil && refused == nil {
			return s, true
		}
		if err == nil && !errors.Is(refused[0], state.ErrMalformed) {
			continue // the cluster object has changed since the snapshot
		}
		if !times.Wait(ctx, writeWait) {
			return s, false
		}
	}
}
