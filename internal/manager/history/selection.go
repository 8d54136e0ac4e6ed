package history

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	anyObject     = warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED
	clusterObject = warrenv1.EventObject_EVENT_OBJECT_CLUSTER
	stackObject   = warrenv1.EventObject_EVENT_OBJECT_STACK
	serviceObject = warrenv1.EventObject_EVENT_OBJECT_SERVICE
	nodeObject    = warrenv1.EventObject_EVENT_OBJECT_NODE

	defaultPeriod = 24 * time.Hour
	// maxPeriod is longer than anything is kept, and prevents overflows.
	maxPeriod = 20 * 365 * 24 * time.Hour
)

// selection is the part of the history that a caller has asked for, and may see.
type selection struct {
	*warrenv1.HistorySelection
	since, until time.Time
	state        state.Snapshot
	sees         scope.Scope
	admin        bool
}

func (h *History) newSelection(ctx context.Context, of *warrenv1.HistorySelection) (*selection, error) {
	s := &selection{HistorySelection: of, until: time.Now(), state: h.Store.Snapshot(), admin: caller.From(ctx).Role == warrenv1.Role_ROLE_ADMIN}
	s.sees = scope.Of(ctx, s.state)
	if of.GetUntil() != nil {
		s.until = times.Earlier(of.GetUntil().AsTime(), s.until)
	}
	if s.since = s.until.Add(-defaultPeriod); of.GetSince() != nil {
		s.since = times.Later(of.GetSince().AsTime(), s.until.Add(-maxPeriod))
	}
	switch name := of.GetName(); {
	case !s.since.Before(s.until):
		return nil, refusal.Errorf(refusal.Mistake, "the period must begin in the past, and before its end")
	case !s.sees.Limited:
	case of.GetObject() == nodeObject || of.GetObject() == clusterObject, name != "" && !s.ownsName(name):
		return nil, refusal.Errorf(refusal.Forbidden, "user %s may only see the history of %s: ask for the role viewer",
			caller.From(ctx).Name, cmp.Or(strings.Join(s.sees.Stacks, ", "), "stacks"))
	}
	return s, nil
}

// ownsName reports whether a name belongs to one of the caller's stacks. A service with a stack's
// label belongs to this stack, even if its name does not begin with the stack's name.
func (s *selection) ownsName(name string) bool {
	if service := s.state.ServiceByName(name); service != nil && s.sees.Has(service.GetSpec()) {
		return true
	}
	return slices.ContainsFunc(s.sees.Stacks, func(stack string) bool { return strings.HasPrefix(name+"_", stack+"_") })
}

// visibleFrom reports whether the caller sees the history of a stack, and from when on. The users of a
// stack see nothing of an earlier stack with the same name.
func (s *selection) visibleFrom(stack string) (from time.Time, visible bool) {
	if !s.sees.Limited {
		return from, true
	}
	created := s.state.Stack(stack).GetMeta().GetCreatedAt()
	return created.AsTime(), created != nil && s.sees.HasStack(stack)
}

// names reports whether the selection is about this object.
func (s *selection) names(object warrenv1.EventObject, name string) bool {
	return (s.GetObject() == anyObject || s.GetObject() == object) && (s.GetName() == "" || s.GetName() == name)
}

func (s *selection) hasEntry(e *warrenv1.HistoryEntry) bool {
	from, visible := s.visibleFrom(e.GetStack())
	if !visible || e.GetTime().AsTime().Before(from) || e.GetKind() == warrenv1.HistoryKind_HISTORY_KIND_CALL && !s.admin {
		return false
	}
	// The history of a service includes the deploys of its stack, and that of a node the manager on its machine.
	ofStack := e.GetService() == "" && e.GetStack() != "" &&
		s.state.ServiceByName(s.GetName()).GetSpec().GetLabels()[specs.StackLabel] == e.GetStack()
	ofManager := e.GetEvent().GetObject() == warrenv1.EventObject_EVENT_OBJECT_MANAGER && s.names(nodeObject, e.GetEvent().GetObjectName())
	return s.GetName() == "" || ofStack || ofManager ||
		s.names(stackObject, e.GetStack()) || s.names(serviceObject, e.GetService()) || s.names(nodeObject, e.GetNode())
}

func (s *selection) hasSeries(series historydb.Series) (from time.Time, wanted bool) {
	if series.Object != serviceObject {
		return from, !s.sees.Limited && s.names(series.Object, series.Name)
	}
	from, visible := s.visibleFrom(series.Group)
	return from, visible && (s.names(serviceObject, series.Name) || s.names(stackObject, series.Group))
}

// checkName returns an error if no present object has the name. It is for empty answers.
func (s *selection) checkName() error {
	name := s.GetName()
	if name == "" || s.sees.Limited || s.state.Stack(name) != nil || s.state.ServiceByName(name) != nil || s.state.Schedule(name) != nil {
		return nil
	}
	for n := range s.state.Nodes() {
		if n.GetFacts().GetHostname() == name {
			return nil
		}
	}
	return refusal.NotFound("no stack, service or node has the name %q, or had it in this period: see `warrenctl service ls`", name)
}

// unreadable converts an error of the file for the caller. It returns nil for nil.
func unreadable(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, historydb.ErrTooMany):
		return refusal.Errorf(refusal.Mistake, "%v: name one object, or ask for fewer points", err)
	}
	return refusal.NotPossible("the manager cannot read its history: %v; try again, and see `journalctl -u warren-manager`", err)
}
