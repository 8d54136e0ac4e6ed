package logstream

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/logfilter"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Refs contains the functions that find the services and tasks that users name. Users receive the
// errors of these functions unchanged.
type Refs struct {
	Service func(s state.Snapshot, ref string) (*warrenv1.Service, error)
	Task    func(s state.Snapshot, ref string) (*warrenv1.Task, error)
	// Removed returns the ids of removed services, or the error of Service. It selects them from
	// the result of Kept.
	Removed func(ctx context.Context, s state.Snapshot, ref string, kept iter.Seq2[string, *warrenv1.KeptService]) ([]string, error)
	// Kept iterates over the nodes and services with output of tasks that do not exist any more.
	Kept func() iter.Seq2[string, *warrenv1.KeptService]
}

// Service implements warrenv1connect.LogServiceHandler.
type Service struct {
	store *state.Store
	refs  Refs
	open  opener
}

var _ warrenv1connect.LogServiceHandler = (*Service)(nil)

// opener opens a stream from a node.
type opener func(ctx context.Context, node string, ask *warrenv1.OpenStream) (stream, error)

// stream is implemented by relay.Stream.
type stream interface {
	Receive(context.Context) (*warrenv1.RelayRequest, error)
	Close()
}

// New returns a Service that opens streams through the relay's exchange.
func New(store *state.Store, exchange *relay.Exchange, refs Refs) *Service {
	return &Service{store: store, refs: refs, open: func(ctx context.Context, node string, ask *warrenv1.OpenStream) (stream, error) {
		s, err := exchange.Open(ctx, node, ask)
		if err != nil {
			return nil, err // do not return s: a nil pointer in an interface is not nil
		}
		return s, nil
	}}
}

// StreamLogs implements warrenv1connect.LogServiceHandler.
func (s *Service) StreamLogs(ctx context.Context, req *warrenv1.StreamLogsRequest, out warrenv1connect.LogServiceStreamLogsServerStream) error {
	return s.stream(ctx, req, out.Send)
}

func (s *Service) stream(ctx context.Context, req *warrenv1.StreamLogsRequest, send func(*warrenv1.StreamLogsResponse) error) error {
	snapshot, feed := s.store.Watch()
	var of target
	var tasks []*warrenv1.Task
	selection := req.GetSelection()
	if selection == nil {
		selection = &warrenv1.LogSelection{}
	}
	switch ref := req.GetTarget().(type) {
	case *warrenv1.StreamLogsRequest_Service:
		service, err := s.refs.Service(snapshot, ref.Service)
		if err != nil {
			removed, err := s.refs.Removed(ctx, snapshot, ref.Service, s.refs.Kept())
			if err != nil {
				return err
			}
			if req.GetAccess() {
				return connect.Errorf(connect.CodeNotFound, "service %s was removed, and its access log with it", ref.Service)
			}
			of.removed = removed
			selection = proto.CloneOf(selection)
			selection.Follow = false // there is no new output
			break
		}
		of.service, of.access = service.GetMeta().GetId(), req.GetAccess()
		if !of.access {
			tasks = slices.SortedFunc(snapshot.TasksByService(of.service), wantedThenNewest)
		}
	case *warrenv1.StreamLogsRequest_Task:
		if req.GetAccess() {
			return connect.Errorf(connect.CodeInvalidArgument, "access: a task has no access log of its own: name its service")
		}
		task, err := s.refs.Task(snapshot, ref.Task)
		if err != nil {
			return err
		}
		of.task = task.GetMeta().GetId()
		tasks = []*warrenv1.Task{task}
	default:
		return connect.Errorf(connect.CodeInvalidArgument, "target: name a service or a task")
	}
	if _, err := logfilter.New(selection); err != nil {
		return connect.Errorf(connect.CodeInvalidArgument, "selection.grep: %v", err)
	}
	if selection.GetFollow() { // the first line may take long: show the caller that the call was accepted
		if err := send(&warrenv1.StreamLogsResponse{}); err != nil {
			return err
		}
	}
	return newReader(s.store, s.open, s.refs.Kept, of, selection, send).run(ctx, snapshot, tasks, feed)
}

// wantedThenNewest compares two tasks by the probable importance of their output: tasks that should
// run come first, and then newer tasks.
func wantedThenNewest(a, b *warrenv1.Task) int {
	switch wa, wb := lifecycle.Wanted(a), lifecycle.Wanted(b); {
	case wa && !wb:
		return -1
	case wb && !wa:
		return 1
	}
	return created(b).Compare(created(a))
}

func created(t *warrenv1.Task) time.Time { return t.GetMeta().GetCreatedAt().AsTime() }

// target is the service or the task whose output is read.
type target struct {
	service, task string
	access        bool     // the access log of the service, and not the output of its tasks
	removed       []string // the ids of services that do not exist any more; service and task are empty then
}

// hasKept reports whether the output of this service's former tasks belongs to the target.
func (g target) hasKept(service string) bool {
	return !g.access && service != "" && (g.service == service || slices.Contains(g.removed, service))
}

// noRequests returns a notice if the service of an access log receives no web requests now.
func (g target) noRequests(s state.Snapshot) string {
	service := s.Service(g.service)
	switch name := service.GetSpec().GetName(); {
	case len(service.GetSpec().GetRoutes()) == 0:
		return fmt.Sprintf("service %s has no routes, so it receives no web requests: add one with `warrenctl service update %[1]s --route-add HOST`", name)
	case netconfig.CertificateNode(s) == nil:
		return "no node with warren-ingress is up, so there are no web requests: `warrenctl route ls` shows what to do"
	}
	return ""
}

// notStored returns a notice if the nodes discard the output of the target. The nodes may still
// have output of a service's earlier tasks, from before the service's log driver was changed.
func (g target) notStored(s state.Snapshot, tasks []*warrenv1.Task) string {
	service := s.Service(g.service)
	template := service.GetSpec().GetTask()
	if g.task != "" {
		service = s.Service(tasks[0].GetServiceId())
		template = s.Revision(tasks[0].GetServiceId(), tasks[0].GetRevision()).GetTask()
	}
	if specs.KeepsOutput(template) {
		return ""
	}
	name := service.GetSpec().GetName()
	return fmt.Sprintf("the output of %s is not stored, because its log driver is none: to store it from now on, run `warrenctl service update %s --log-driver local`", name, name)
}

// over reports whether the target writes no new output: a task that has ended, or a job that has
// finished. A service may always start new tasks.
func (g target) over(s state.Snapshot) bool {
	if g.task != "" {
		return lifecycle.Ended(s.Task(g.task).GetStatus().GetState())
	}
	return !g.access && specs.JobEnded(s.Service(g.service))
}

func (g target) includes(t *warrenv1.Task) bool {
	return !g.access && (g.task == t.GetMeta().GetId() || g.task == "" && g.service == t.GetServiceId())
}
