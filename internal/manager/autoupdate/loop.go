package autoupdate

import (
	"cmp"
	"iter"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/loop"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var declaration = loop.Declaration{
	Name:    "autoupdate",
	Decides: "when a service with automatic updates gets a newer image, and which images it does not get again",
	Inputs:  []statev1.Table{statev1.Table_TABLE_SERVICE},
	Outputs: []loop.Output{
		{Table: statev1.Table_TABLE_SERVICE, Update: []string{
			"image_updates", "written_at",
			// Users write these fields, too. The loop writes them when it installs a newer image.
			"spec.task", "revision", "previous_revision", "last_revision", "revision_ports", "written_by", "reverted", "trace", "template_kept",
			"orders", "succeeded_revisions",
		}},
		{Table: statev1.Table_TABLE_REVISION, Create: true, Update: []string{"failure", "outcome", "image_platforms", "chosen_image"}},
	},
}

// New returns the control loop.
func New() loop.Loop {
	return &loop.Keyed{Declaration: declaration, All: all, Affected: affected, DecideOne: decide}
}

// The services of a stack are updated one after the other, so the loop decides about all of them
// together. The key of a stack begins with this prefix. All other keys are ids of services.
const stackPrefix = "stack/"

func keyOf(service *warrenv1.Service) string {
	if stack := service.GetSpec().GetLabels()[specs.StackLabel]; stack != "" {
		return stackPrefix + stack
	}
	return service.GetMeta().GetId()
}

func all(s state.Snapshot) iter.Seq[string] {
	return func(yield func(string) bool) {
		for service := range s.Services() {
			if concerns(service) && !yield(keyOf(service)) {
				return
			}
		}
	}
}

// concerns reports whether the loop has anything to decide about a service.
func concerns(service *warrenv1.Service) bool { return specs.AutoUpdates(service.GetSpec()) != 0 }

func affected(_ state.Snapshot, c state.Change) iter.Seq[string] {
	return func(yield func(string) bool) {
		if service, ok := cmp.Or(c.After, c.Before).(*warrenv1.Service); ok {
			if key := keyOf(service); concerns(service) || strings.HasPrefix(key, stackPrefix) {
				yield(key)
			}
		}
	}
}

// servicesOf returns the services that a key stands for, ordered by id. It returns nil if none of
// them has automatic updates.
func servicesOf(s state.Snapshot, key string) (services []*warrenv1.Service) {
	stack, ok := strings.CutPrefix(key, stackPrefix)
	if !ok {
		if service := s.Service(key); service != nil && concerns(service) {
			services = append(services, service)
		}
		return services
	}
	updated := false
	for service := range s.Services() {
		if service.GetSpec().GetLabels()[specs.StackLabel] == stack {
			services = append(services, service)
			updated = updated || concerns(service)
		}
	}
	if !updated {
		return nil
	}
	return services
}

// earliest returns the earlier of two times at which the loop must decide again. The loop looks at
// the clock at least every minute, because timers do not notice when the clock is set.
func earliest(now, next time.Time) time.Time {
	if limit := now.Add(time.Minute); next.IsZero() || next.After(limit) {
		return limit
	}
	return next
}
