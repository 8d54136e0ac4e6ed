package lookcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Events is the command `events`.
type Events struct {
	Follow bool     `short:"f" help:"Keep printing new events until Ctrl-C, or until the time in --until."`
	Since  string   `help:"Show events since this time: a duration such as 10m, 2026-11-23T10:00:00Z, or a Unix time. Default: all events that the manager has; with -f, only new events." placeholder:"WHEN"`
	Until  string   `help:"Show events before this time, in the same formats." placeholder:"WHEN"`
	Filter []string `sep:"none" help:"Filter the events, such as service=web. Keys: service, node, task, type, action, by (the user)." placeholder:"KEY=VALUE"`
	Output string   `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json (one line for each event) or yaml (one document for each event)." placeholder:"FORM"`
	Format string   `help:"Format each event with a Go template, such as '{{.Time}} {{.Name}} {{.Action}}'." placeholder:"TEMPLATE"`
}

// Help returns the text below the usage line.
func (Events) Help() string {
	return "Without --since, a manager shows at most the last 10,000 events since its start. --since reaches back for 90 days. " +
		"If events are missing, a warning gives the time of the oldest one. " +
		"If you give several filters with the same key, an event must match one of them. Filters with different keys must all match.\n\n" +
		"Keys: service, node, task (name, id, or at least the first six characters of the id), type or kind (" + strings.Join(eventTypes, ", ") + "), " +
		"action, and by (the user who caused the event). If you give an unknown action, the error lists all actions.\n" +
		"--format can use the fields .Time .Type .ID .Name .Action .Message .By .Node and .Event.\n\n" +
		"Examples:\n\n    warrenctl events -f --filter type=task\n    warrenctl events --since 1h --filter service=web --filter by=anna"
}

// EventsSkew is how much the clocks of managers may differ. Within this limit, no event is lost
// when the stream continues on another manager.
const EventsSkew = 10 * time.Second

// Run runs the command.
func (c *Events) Run(ctx context.Context, s *command.Session) error {
	req, err := c.request(s.Now())
	if err != nil {
		return err
	}
	var t *output.Template
	if c.Format != "" && c.Format != "json" {
		if t, err = output.NewTemplate(c.Format); err != nil {
			return err
		}
	}
	seen := &seenEvents{}
	var resumption client.Resumption
	for {
		resumption.Open()
		err := c.stream(ctx, s, req, seen, t, &resumption)
		if err == nil || !c.Follow {
			return err
		}
		if err := resumption.Broke(ctx, err, func() { s.Warn("no manager can be reached; trying again") }); err != nil {
			return err
		}
		if seen.at != nil {
			req.Since = timestamppb.New(seen.at.AsTime().Add(-EventsSkew))
		}
	}
}

func (c *Events) request(now time.Time) (*warrenv1.WatchEventsRequest, error) {
	req := &warrenv1.WatchEventsRequest{NoFollow: !c.Follow, Stored: c.Since != ""}
	var err error
	if req.Since, err = moment("--since", c.Since, now); err != nil {
		return nil, err
	}
	if req.Until, err = moment("--until", c.Until, now); err != nil {
		return nil, err
	}
	if req.Since == nil {
		// Without -f, request all events that the manager still has. With -f, request only events
		// from now on. The request then needs a start time: if the stream breaks before the first
		// event arrives, the next stream continues from this time, and no event is lost.
		req.Since = timestamppb.New(time.Unix(0, 0))
		if c.Follow {
			req.Since = timestamppb.New(now)
		}
	}
	if req.Until != nil && !req.GetSince().AsTime().Before(req.GetUntil().AsTime()) {
		since := "now, where -f starts without --since"
		if c.Since != "" {
			since = "--since " + c.Since
		}
		return nil, failure.Usagef("--until %s must be after %s", c.Until, since)
	}
	for _, f := range c.Filter {
		key, value, ok := strings.Cut(f, "=")
		narrow := eventFilters[key]
		if narrow == nil || !ok || value == "" {
			return nil, failure.Usagef("--filter %s: use KEY=VALUE with one of the keys %s", f, strings.Join(slices.Sorted(maps.Keys(eventFilters)), ", "))
		}
		if err := narrow(req, value); err != nil {
			return nil, failure.Usagef("--filter %s: %w", f, err)
		}
	}
	return req, nil
}

// eventFilters maps each key of --filter to the function that adds the filter's value to the
// request.
var eventFilters = map[string]func(req *warrenv1.WatchEventsRequest, value string) error{
	"service": func(req *warrenv1.WatchEventsRequest, v string) error {
		req.Services = append(req.Services, v)
		return nil
	},
	"node": func(req *warrenv1.WatchEventsRequest, v string) error { req.Nodes = append(req.Nodes, v); return nil },
	"task": func(req *warrenv1.WatchEventsRequest, v string) error { req.Tasks = append(req.Tasks, v); return nil },
	"by":   func(req *warrenv1.WatchEventsRequest, v string) error { req.By = append(req.By, v); return nil },
	"action": func(req *warrenv1.WatchEventsRequest, v string) error {
		req.Actions = append(req.Actions, v)
		return nil
	},
	"type": ofType,
	"kind": ofType,
}

// eventTypes are the kinds of objects that have events.
var eventTypes = slices.Sorted(slices.Values(command.WordsOf(warrenv1.EventObject_name, view.Object)))

func ofType(req *warrenv1.WatchEventsRequest, value string) error {
	number, known := warrenv1.EventObject_value["EVENT_OBJECT_"+strings.ToUpper(value)]
	if !known || number == 0 {
		return errors.New("use one of " + strings.Join(eventTypes, ", "))
	}
	req.Objects = append(req.Objects, warrenv1.EventObject(number))
	return nil
}

func (c *Events) stream(ctx context.Context, s *command.Session, req *warrenv1.WatchEventsRequest, seen *seenEvents, t *output.Template, resumption *client.Resumption) error {
	in, err := s.Client.Events.WatchEvents(ctx, req)
	if err != nil {
		return err
	}
	defer in.Close()
	var failed error
	for msg, err := range rpc.Messages(in) {
		if failed = err; failed != nil {
			break
		}
		resumption.Heard()
		seen.incomplete(s, req, msg.GetRememberedSince())
		for _, e := range msg.GetEvents() {
			if !seen.fresh(e) {
				continue
			}
			if err := c.print(s, e, t); err != nil {
				return err
			}
		}
	}
	if err := failed; err != nil || !c.Follow || req.GetUntil() != nil && !s.Now().Before(req.GetUntil().AsTime()) {
		return err
	}
	// A manager that shuts down may end its streams without an error.
	return connect.NewError(connect.CodeUnavailable, "the manager closed the stream")
}

// eventSubject contains the fields of an event for templates.
type eventSubject struct {
	Time, Type, ID, Name, Action, Message, By, Node string

	Event *warrenv1.Event
}

func (c *Events) print(s *command.Session, e *warrenv1.Event, t *output.Template) error {
	at := e.GetTime().AsTime().In(s.Now().Location()).Format("2006-01-02T15:04:05.000Z07:00")
	switch {
	case t != nil:
		return t.Print(s.Out, eventSubject{
			Time: at, Type: view.Object(e.GetObject()), ID: e.GetObjectId(), Name: e.GetObjectName(), Action: e.GetAction(),
			Message: e.GetMessage(), By: e.GetBy(), Node: e.GetNodeName(), Event: e,
		})
	case c.Output == "json" || c.Output == "yaml" || c.Format == "json":
		return output.Record(s.Out, c.Output, e)
	}
	// The message already names the object and what happened, so the type and the action would only
	// repeat it.
	name, message := e.GetObjectName(), output.OneLine(cmp.Or(e.GetMessage(), view.Object(e.GetObject())+" "+e.GetObjectName()+" "+e.GetAction()))
	if before, after, found := strings.Cut(message, " "+name+" "); found && name != "" {
		message = before + " " + s.Out.Paint(output.Distinct(name), name) + " " + after
	}
	line := s.Out.Paint(output.Faint, at) + " " + message
	if by := output.OneLine(e.GetBy()); by != "" && !strings.Contains(line, "by "+by) {
		line += " (by " + by + ")"
	}
	return s.Print(line)
}

// seenEvents recognises events that arrive a second time after the stream was reopened, on the same
// manager or on another manager.
type seenEvents struct {
	at   *timestamppb.Timestamp // the time of the latest event
	last map[string]time.Time   // events that can arrive again
	said bool                   // the warning about missing events was printed
}

// incomplete prints a warning if a manager does not have all requested events. The parameter
// `since` is the time from which the manager has every event, or nil if it has all events. If the
// stream continues on another manager, events before the last received one do not matter.
func (s *seenEvents) incomplete(to *command.Session, req *warrenv1.WatchEventsRequest, since *timestamppb.Timestamp) {
	from := req.GetSince().AsTime()
	if s.at != nil {
		from = s.at.AsTime()
	}
	if since == nil || s.said || !since.AsTime().After(from) {
		return
	}
	s.said = true
	to.Warn("this manager has events since " + since.AsTime().In(to.Now().Location()).Format("2006-01-02T15:04:05Z07:00") +
		" only: it was started then, or older events were dropped. Another manager may have more (--host)")
}

// When seenEvents has stored more than maxRemembered events, it deletes those that can no longer
// arrive a second time.
const maxRemembered = 10_000

func (s *seenEvents) fresh(e *warrenv1.Event) bool {
	key := fmt.Sprint(e.GetIndex(), " ", e.GetObjectId(), " ", e.GetAction())
	// An object is removed only once, but each manager gives this event a different index. So the
	// key is the object's id.
	if e.GetAction() == "removed" {
		key = e.GetObjectId()
	}
	if _, seen := s.last[key]; seen {
		return false
	}
	if s.last == nil {
		s.last = map[string]time.Time{}
	}
	at := e.GetTime().AsTime()
	s.last[key] = at
	if s.at == nil || at.After(s.at.AsTime()) {
		s.at = e.GetTime()
	}
	if len(s.last) > maxRemembered {
		old := s.at.AsTime().Add(-2 * EventsSkew)
		maps.DeleteFunc(s.last, func(_ string, at time.Time) bool { return at.Before(old) })
	}
	return true
}
