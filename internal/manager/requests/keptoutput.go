package requests

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ExplainedWhenRemoved contains the kinds of objects with which a request to explain an object can mean a
// removed service.
var ExplainedWhenRemoved = []warrenv1.EventObject{warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED, warrenv1.EventObject_EVENT_OBJECT_SERVICE}

// FindRemoved returns the ids of the removed services with this name or id whose output nodes have
// kept. There can be several, for example if a job was created and removed repeatedly. It returns the
// error of FindService if there is none, or if the caller could not read the services' output before
// they were removed.
func FindRemoved(ctx context.Context, s state.Snapshot, ref string, kept iter.Seq2[string, *warrenv1.KeptService]) ([]string, error) {
	who := caller.From(ctx)
	restricted := pki.IsStackUser(who.Role)
	user := StackUserOf(s, who)
	var named, byID []string
	for _, service := range kept {
		of := service.GetServiceId()
		if s.Service(of) != nil || restricted && !slices.Contains(user.stacks, service.GetStack()) {
			continue
		}
		if service.GetServiceName() == ref && !slices.Contains(named, of) {
			named = append(named, of)
		}
		if id.IsPrefix(ref) && strings.HasPrefix(of, ref) && !slices.Contains(byID, of) {
			byID = append(byID, of)
		}
	}
	if len(named) > 0 {
		return named, nil
	}
	if len(byID) == 1 {
		return byID, nil
	}
	if restricted {
		return nil, user.checkService(s, ref)
	}
	_, err := FindService(s, ref)
	return nil, err
}
