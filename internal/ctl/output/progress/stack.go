package progress

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Stack is a stack that a command has changed.
type Stack struct {
	Name string
	// Services are the services of the stack. Their ids may be missing.
	Services []Target
	// Removal reports whether the command removes the stack.
	Removal bool
	// Continues is the message for a user who interrupts the command.
	Continues string
}

// FollowStack shows the progress of all services of a stack, as Follow does for single services. If
// the stack is removed, it also waits until the networks, secrets and configs are gone.
func FollowStack(ctx context.Context, c *client.Client, s *output.Streams, stack Stack, limits Limits) error {
	targets := stack.Services
	if stack.Removal {
		targets = append(slices.Clip(targets), Target{Name: stack.Name, Removal: true, stack: true})
	}
	w := stackWatch{client: c, stack: stack, inbox: make(chan []news), culprits: make([]culprits, len(targets))}
	trackers := make([]*Tracker, len(targets))
	for i, t := range targets {
		trackers[i] = NewTracker(t, limits, s.Now())
		w.culprits[i].client = c
	}
	watching, stop := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		w.run(watching)
	}()
	err := look(ctx, s, trackers, w.inbox, func([]*Tracker) string { return stack.Continues })
	stop()
	<-ended
	return errors.Join(append([]error{err}, excerpts(ctx, c, trackers)...)...)
}

// decideBlocked sets the verdict of new services that wait for a service that will never start.
func decideBlocked(trackers []*Tracker, now time.Time) {
	for again := true; again; {
		again = false
		for _, t := range trackers {
			other := t.dependency()
			if other == "" {
				continue
			}
			if verdict, _ := t.Verdict(now); verdict != Working {
				continue
			}
			i := slices.IndexFunc(trackers, func(o *Tracker) bool { return o.target.Name == other })
			// If the rollout of the other service was rolled back or paused, its old tasks still
			// run, so the new service can start. A migration has no such tasks.
			if i < 0 || trackers[i].verdict != Stuck || trackers[i].rests && !trackers[i].blocked && !trackers[i].runsToEnd() {
				continue
			}
			t.verdict, t.rests, t.blocked, again = Stuck, true, true, true
			t.gist = "waits for " + other + ", which has failed"
			t.why = t.gist
			if trackers[i].isJob() || trackers[i].runsToEnd() {
				t.why += "; the next deploy runs " + other + " again, also with the same files"
			}
		}
	}
}

// dependency returns the name of the service for which the tasks of a new service wait. It is empty
// if they do not wait for one.
func (t *Tracker) dependency() string {
	if t.latest == nil || t.target.Removal {
		return ""
	}
	why := t.latest.GetProgress().GetReasonDetails()
	if why.GetCode() != warrenv1.ReasonCode_REASON_CODE_WAITS_FOR_SERVICE {
		return ""
	}
	return why.GetDependency().GetService()
}

// stackWatch sends the messages about the services of a stack to the inbox.
type stackWatch struct {
	client   *client.Client
	stack    Stack
	inbox    chan []news
	culprits []culprits // one for each target

	lost string // the message about an interruption that lasts
}

// run reads the stream until ctx ends, the stack is deleted, or the managers have been unreachable
// for too long.
func (w *stackWatch) run(ctx context.Context) {
	var resumption client.Resumption
	for ctx.Err() == nil {
		resumption.Open()
		err := w.read(ctx, &resumption)
		if err == nil || connect.CodeOf(err) == connect.CodeNotFound {
			w.tellAll(ctx, news{gone: true})
			return
		}
		w.tellAll(ctx, news{broke: true, lost: w.lost})
		err = resumption.Broke(ctx, err, func() {
			w.lost = "no manager can be reached; trying again"
			w.tellAll(ctx, news{broke: true, lost: w.lost})
		})
		if err != nil {
			send(ctx, w.inbox, []news{{err: fmt.Errorf("%s: %w", w.stack.Name, err)}})
			return
		}
	}
}

// read opens the stream and passes on its messages. It returns nil if the stack is deleted.
func (w *stackWatch) read(ctx context.Context, resumption *client.Resumption) error {
	stream, err := w.client.Stacks.WatchStack(ctx, &warrenv1.WatchStackRequest{Name: w.stack.Name})
	if err != nil {
		return err
	}
	defer stream.Close()
	first := true
	for m, err := range rpc.Messages(stream) {
		if err != nil {
			return err
		}
		resumption.Heard()
		w.lost = ""
		if m.GetEnded() {
			return nil
		}
		send(ctx, w.inbox, w.sort(ctx, m, first))
		first = false
	}
	// A manager that shuts down may end its streams without an error and without the last message.
	return connect.NewError(connect.CodeUnavailable, "the manager closed the stream")
}

// sort splits a message about the stack into one message for each target that has changed. The
// first message of a stream contains all services, so a service that is missing there was deleted.
func (w *stackWatch) sort(ctx context.Context, m *warrenv1.WatchStackResponse, first bool) []news {
	entries := map[string]*warrenv1.ServiceEntry{}
	for _, e := range m.GetServices() {
		entries[e.GetService().GetSpec().GetName()] = e
	}
	var all []news
	for i, t := range w.stack.Services {
		if e := entries[t.Name]; e != nil {
			all = append(all, news{
				target:  i,
				message: &warrenv1.WatchServiceResponse{Service: e.GetService(), Progress: e.GetProgress(), Condition: e.GetCondition()},
				culprit: w.culprits[i].ask(ctx, e.GetProgress()),
				cause:   w.culprits[i].explain(ctx, e.GetService(), e.GetProgress()),
			})
		} else if first || slices.Contains(m.GetRemoved(), t.Name) {
			all = append(all, news{target: i, gone: true})
		}
	}
	if w.stack.Removal { // the last target is the stack itself
		all = append(all, news{target: len(w.stack.Services), message: &warrenv1.WatchServiceResponse{}})
	}
	return all
}

// tellAll sends the same message about each target.
func (w *stackWatch) tellAll(ctx context.Context, n news) {
	all := make([]news, len(w.culprits))
	for i := range all {
		all[i] = n
		all[i].target = i
	}
	send(ctx, w.inbox, all)
}
