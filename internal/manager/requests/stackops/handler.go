package stackops

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Handler manages stacks. Deploys are in deploy.go.
type Handler struct {
	Store     *state.Store
	Write     requests.Writer
	Authority *authority.Authority
	Exchange  *relay.Exchange
	// Blobs keeps large files on the nodes.
	Blobs Blobs
}

var _ warrenv1connect.StackServiceHandler = (*Handler)(nil)

// FindStack returns the stack with the given name, or an error for users.
func FindStack(s state.Snapshot, name string) (*warrenv1.Stack, error) {
	if stack := s.Stack(name); stack != nil {
		return stack, nil
	}
	return nil, refusal.NotFound("no stack is named %q: list them with `warrenctl stack ls`", name)
}

// stackServices iterates over the services of a stack, ordered by name. This includes services that
// are being removed.
func stackServices(s state.Snapshot, stack string) iter.Seq[*warrenv1.Service] {
	return func(yield func(*warrenv1.Service) bool) {
		for service := range s.ServicesFrom("") {
			if requests.InStack(service.GetSpec(), stack) && !yield(service) {
				return
			}
		}
	}
}

// stackSchedules iterates over the schedules of a stack, ordered by name.
func stackSchedules(s state.Snapshot, stack string) iter.Seq[*warrenv1.Schedule] {
	return func(yield func(*warrenv1.Schedule) bool) {
		for schedule := range s.Schedules() {
			if requests.InStack(schedule.GetSpec(), stack) && !yield(schedule) {
				return
			}
		}
	}
}

// stackVolumes returns the names of a stack's volumes. They can exist longer than the stack.
func stackVolumes(s state.Snapshot, stack string) (names []string) {
	for volume := range s.Volumes() {
		if requests.InStack(volume.GetSpec(), stack) {
			names = append(names, volume.GetSpec().GetName())
		}
	}
	return names
}

// ListStacks implements warrenv1connect.StackServiceHandler.
func (h *Handler) ListStacks(ctx context.Context, req *warrenv1.ListStacksRequest) (*warrenv1.ListStacksResponse, error) {
	after, err := requests.ParseToken(req.GetPageToken(), 1)
	if err != nil {
		return nil, err
	}
	s, size := h.Store.Snapshot(), requests.PageSize(req.GetPageSize())
	entries, seen := map[string]*warrenv1.StackEntry{}, scope.Of(ctx, s)
	for service := range s.Services() {
		name := service.GetSpec().GetLabels()[specs.StackLabel]
		if s.Stack(name) == nil || slot.IsPastRun(service) {
			continue
		}
		if entries[name] == nil {
			entries[name] = &warrenv1.StackEntry{}
		}
		entries[name].ServiceCount++
		if !service.GetRemoving() && (progress.Summary(s, service).GetConverged() || progress.Completed(s, service)) {
			entries[name].Converged++
		}
	}
	res, judge := &warrenv1.ListStacksResponse{}, condition.New(s, time.Now())
	for stack := range s.Stacks() {
		name := stack.GetMeta().GetId()
		if after != nil && name <= after[0] || !seen.HasStack(name) {
			continue
		}
		if len(res.Stacks) == size {
			res.NextPageToken = requests.Cursor{res.Stacks[size-1].GetStack().GetMeta().GetId()}.Token()
			break
		}
		entry := cmp.Or(entries[name], &warrenv1.StackEntry{})
		entry.Stack, entry.Condition, entry.Git = stack, judge.OfStack(stack), judge.Git(stack)
		entry.LastBackupAt, entry.LastRehearsal = stackdata.LastBackup(s, name).GetAt(), stackdata.LastRehearsal(s, name)
		requests.AddQuota(ctx, s, entry)
		res.Stacks = append(res.Stacks, entry)
	}
	return res, nil
}

// GetStack implements warrenv1connect.StackServiceHandler.
func (h *Handler) GetStack(ctx context.Context, req *warrenv1.GetStackRequest) (*warrenv1.GetStackResponse, error) {
	s := h.Store.Snapshot()
	stack, err := FindStack(s, req.GetName())
	if err != nil {
		return nil, err
	}
	judge := condition.New(s, time.Now())
	entry := &warrenv1.StackEntry{Stack: stack, Services: stackProgress(judge, req.GetName()), Condition: judge.OfStack(stack), Git: judge.Git(stack)}
	entry.LastBackupAt, entry.LastRehearsal = stackdata.LastBackup(s, req.GetName()).GetAt(), stackdata.LastRehearsal(s, req.GetName())
	entry.ServiceCount = uint32(len(entry.GetServices()))
	for _, e := range entry.GetServices() {
		if !e.GetService().GetRemoving() && (e.GetProgress().GetConverged() || progress.Completed(s, e.GetService())) {
			entry.Converged++
		}
	}
	requests.AddQuota(ctx, s, entry)
	return &warrenv1.GetStackResponse{Entry: entry, Deploy: s.StackDeploy(req.GetName(), stack.GetDeploy())}, nil
}

// stackProgress returns the services of a stack with their progress, ordered by name. It leaves out
// past runs of schedules.
func stackProgress(j condition.Judge, stack string) []*warrenv1.ServiceEntry {
	var entries []*warrenv1.ServiceEntry
	for service := range stackServices(j.Snapshot, stack) {
		if !slot.IsPastRun(service) {
			entries = append(entries, requests.ServiceEntry(j, service, progress.Of(j.Snapshot, service)))
		}
	}
	return entries
}

// stackDeploys returns the deploys of a stack that are still kept, newest first.
func stackDeploys(s state.Snapshot, stack string) []*warrenv1.StackDeploy {
	return slices.SortedFunc(s.StackDeploys(stack), func(a, b *warrenv1.StackDeploy) int {
		return cmp.Compare(b.GetNumber(), a.GetNumber())
	})
}

// ListStackDeploys implements warrenv1connect.StackServiceHandler.
func (h *Handler) ListStackDeploys(_ context.Context, req *warrenv1.ListStackDeploysRequest) (*warrenv1.ListStackDeploysResponse, error) {
	s := h.Store.Snapshot()
	if _, err := FindStack(s, req.GetName()); err != nil {
		return nil, err
	}
	deploys := withAutomaticUpdates(s, req.GetName())
	for _, d := range deploys {
		d.Spec = WithFileSizes(s, h.Authority.OpenSecret, d.GetSpec())
	}
	return &warrenv1.ListStackDeploysResponse{Deploys: deploys}, nil
}

// WatchStack implements warrenv1connect.StackServiceHandler.
func (h *Handler) WatchStack(ctx context.Context, req *warrenv1.WatchStackRequest, stream warrenv1connect.StackServiceWatchStackServerStream) error {
	name := req.GetName()
	if _, err := FindStack(h.Store.Snapshot(), name); err != nil {
		return err
	}
	sent := map[string]*warrenv1.ServiceEntry{}
	for first := true; ; first = false {
		// Open a new change feed for each message, for the same reason as in WatchService.
		s, feed := h.Store.Watch()
		now := observeStack(s, name, sent)
		for !first && isEmpty(now) {
			batch, err := feed.Next(ctx)
			if err != nil {
				return err
			}
			if batch.Reset || affectsStack(batch.Snapshot, batch.Changes, name) {
				now = observeStack(batch.Snapshot, name, sent)
			}
		}
		if err := stream.Send(now); err != nil || now.GetEnded() {
			return err
		}
		for _, e := range now.GetServices() {
			sent[e.GetService().GetSpec().GetName()] = e
		}
		for _, removed := range now.GetRemoved() {
			delete(sent, removed)
		}
	}
}

func isEmpty(m *warrenv1.WatchStackResponse) bool {
	return len(m.GetServices()) == 0 && len(m.GetRemoved()) == 0 && !m.GetEnded()
}

// observeStack returns the message of WatchStack that describes a stack in the snapshot s. The
// message contains only the differences from `sent`, the services that the client has already
// received.
func observeStack(s state.Snapshot, stack string, sent map[string]*warrenv1.ServiceEntry) *warrenv1.WatchStackResponse {
	res := &warrenv1.WatchStackResponse{Ended: s.Stack(stack) == nil}
	exists := map[string]bool{}
	for _, e := range stackProgress(condition.New(s, time.Now()), stack) {
		name := e.GetService().GetSpec().GetName()
		if exists[name] = true; !proto.Equal(e, sent[name]) {
			res.Services = append(res.Services, e)
		}
	}
	for name := range sent {
		if !exists[name] {
			res.Removed = append(res.Removed, name)
		}
	}
	slices.Sort(res.Removed)
	return res
}

// affectsStack reports whether one of the changes can affect the progress of a stack's services.
// The function `affects` explains which changes can do so.
func affectsStack(s state.Snapshot, changes []state.Change, stack string) bool {
	of := func(o state.Object) bool {
		switch o := o.(type) {
		case *warrenv1.Stack:
			return o.GetMeta().GetId() == stack
		case *warrenv1.Service:
			return requests.InStack(o.GetSpec(), stack)
		case *warrenv1.Task:
			return requests.InStack(s.Service(o.GetServiceId()).GetSpec(), stack)
		case *warrenv1.Revision:
			return requests.InStack(s.Service(o.GetServiceId()).GetSpec(), stack)
		case *warrenv1.Node:
			return true
		}
		return false
	}
	return slices.ContainsFunc(changes, func(c state.Change) bool { return of(c.Before) || of(c.After) })
}
