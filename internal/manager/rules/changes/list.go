package changes

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/changes/inferred"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The results of a change. Open means that it has none yet.
const (
	Open       = warrenv1.ChangeResult_CHANGE_RESULT_UNSPECIFIED
	Succeeded  = warrenv1.ChangeResult_CHANGE_RESULT_SUCCEEDED
	Failed     = warrenv1.ChangeResult_CHANGE_RESULT_FAILED
	Aborted    = warrenv1.ChangeResult_CHANGE_RESULT_ABORTED
	Superseded = warrenv1.ChangeResult_CHANGE_RESULT_SUPERSEDED
)

// The causes of a change.
const (
	User              = warrenv1.ChangeCause_CHANGE_CAUSE_USER
	Deploy            = warrenv1.ChangeCause_CHANGE_CAUSE_DEPLOY
	AutomaticUpdate   = warrenv1.ChangeCause_CHANGE_CAUSE_AUTOMATIC_UPDATE
	Resumed           = warrenv1.ChangeCause_CHANGE_CAUSE_RESUME
	Rollback          = warrenv1.ChangeCause_CHANGE_CAUSE_ROLLBACK
	Abort             = warrenv1.ChangeCause_CHANGE_CAUSE_ABORT
	AutomaticRollback = warrenv1.ChangeCause_CHANGE_CAUSE_AUTOMATIC_ROLLBACK
	Dependency        = warrenv1.ChangeCause_CHANGE_CAUSE_DEPENDENCY
	Restored          = warrenv1.ChangeCause_CHANGE_CAUSE_RESTORE
)

// List contains the changes of one service, oldest first. Its methods return nil if they find no change.
type List []*warrenv1.ServiceChange

// Of returns the changes of a service. If the service has no record yet, they are inferred from its
// other fields, and their numbers are valid only within this list.
func Of(s state.Snapshot, service *warrenv1.Service) List {
	if service == nil || len(service.GetChanges()) > 0 {
		return service.GetChanges()
	}
	return inferred.Changes(s, service)
}

// Number returns the number of a service's current change, or 0 if the service has no record yet.
func Number(service *warrenv1.Service) uint64 {
	return List(service.GetChanges()).Current().GetNumber()
}

func (l List) last(matches func(*warrenv1.ServiceChange) bool) *warrenv1.ServiceChange {
	for _, c := range slices.Backward(l) {
		if matches(c) {
			return c
		}
	}
	return nil
}

// Current returns the last change.
func (l List) Current() *warrenv1.ServiceChange {
	return l.last(func(*warrenv1.ServiceChange) bool { return true })
}

// Find returns the change with this number.
func (l List) Find(number uint64) *warrenv1.ServiceChange {
	return l.last(func(c *warrenv1.ServiceChange) bool { return c.GetNumber() == number })
}

// Latest returns the last change to a revision.
func (l List) Latest(revision uint64) *warrenv1.ServiceChange {
	return l.last(func(c *warrenv1.ServiceChange) bool { return c.GetRevision() == revision })
}

// Rejection returns the last change to a revision if that change has failed or was aborted. Superseded
// changes do not count, because they say nothing about their revision.
func (l List) Rejection(revision uint64) *warrenv1.ServiceChange {
	c := l.last(func(c *warrenv1.ServiceChange) bool {
		return c.GetRevision() == revision && c.GetResult() != Superseded
	})
	if c.GetResult() != Failed && c.GetResult() != Aborted {
		return nil
	}
	return c
}

// Failure returns why the last change to a revision has failed, or an empty string.
func (l List) Failure(revision uint64) string {
	if c := l.Rejection(revision); c.GetResult() == Failed {
		return c.GetMessage()
	}
	return ""
}

// RolledBack returns the failed change if the current change is its automatic rollback.
func (l List) RolledBack() *warrenv1.ServiceChange {
	if c := l.origin(l.Current()); c.GetCause() == AutomaticRollback {
		return l.replaced(c)
	}
	return nil
}

// Awaited returns the change of the named service for which the current change waits, or nil.
func (l List) Awaited(service string) *warrenv1.AwaitedChange {
	for _, a := range l.Current().GetAwaited() {
		if a.GetService() == service {
			return a
		}
	}
	return nil
}

// replaced returns the change that c replaces. If the list no longer has it, the one before it counts.
func (l List) replaced(c *warrenv1.ServiceChange) *warrenv1.ServiceChange {
	return l.last(func(other *warrenv1.ServiceChange) bool { return other.GetNumber() <= c.GetReplaces() })
}

// origin returns c, or the change that c resumes.
func (l List) origin(c *warrenv1.ServiceChange) *warrenv1.ServiceChange {
	for c.GetCause() == Resumed && l.replaced(c) != nil {
		c = l.replaced(c)
	}
	return c
}
