package prober

import (
	"cmp"
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Default values of a health check.
const (
	defaultInterval      = 30 * time.Second
	defaultTimeout       = 30 * time.Second
	defaultStartInterval = 5 * time.Second
	defaultRetries       = 3
)

// Check defines how and when to probe a program.
type Check struct {
	Interval, Timeout, StartPeriod, StartInterval time.Duration
	Retries, SuccessThreshold                     uint32
	// Restarts is true if an unhealthy program must be restarted. Otherwise it continues to run.
	Restarts bool
	// Urgent is true if clients wait for the program, because the task that it replaces has stopped.
	Urgent bool

	probe probe
}

// probe is one kind of probe.
type probe interface {
	// run makes one probe. If the probe runs a command, run may call the function `launched` as
	// soon as the command has started. The prober then lets the next command start.
	run(ctx context.Context, p *Prober, at Target, timeout time.Duration, launched func()) Result
	// kind returns the name of this kind in metrics.
	kind() string
}

// Merge combines the health check of a task's template with the health check of its image
// (HEALTHCHECK). Either may be nil. If both set a field, the template's value applies. So if the
// template sets only the command, the image's times and retries still apply, as under Docker. If
// the template sets another kind of probe, such as an HTTP request, Merge ignores the image's
// health check, because its times are meant for a command. The defaults of the API then apply.
// Merge returns nil if the task has no health check.
func Merge(template, image *warrenv1.HealthCheck) *warrenv1.HealthCheck {
	switch {
	case template.GetDisabled() || template.GetProbe() == nil && image.GetProbe() == nil:
		return nil
	case template.GetProbe() != nil && template.GetExec() == nil:
		return template
	}
	merged := &warrenv1.HealthCheck{}
	for _, check := range []*warrenv1.HealthCheck{image, template} {
		check.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
			merged.ProtoReflect().Set(field, value)
			return true
		})
	}
	return merged
}

// Compile converts a health check to a Check. The health check must contain a probe. If a field is
// invalid, the error names this field, and is shown to the task's owner.
func Compile(h *warrenv1.HealthCheck) (*Check, error) {
	c := &Check{
		Interval:         cmp.Or(max(0, h.GetInterval().AsDuration()), defaultInterval),
		Timeout:          cmp.Or(max(0, h.GetTimeout().AsDuration()), defaultTimeout),
		StartPeriod:      max(0, h.GetStartPeriod().AsDuration()),
		Retries:          cmp.Or(h.GetRetries(), defaultRetries),
		SuccessThreshold: cmp.Or(h.GetSuccessThreshold(), 1),
		Restarts:         h.GetOnFailure() != warrenv1.UnhealthyAction_UNHEALTHY_ACTION_WITHDRAW,
	}
	c.StartInterval = cmp.Or(max(0, h.GetStartInterval().AsDuration()), min(defaultStartInterval, c.Interval))
	var err error
	switch {
	case h.GetHttp() != nil:
		c.probe, err = compileHTTP(h.GetHttp())
	case h.GetTcp() != nil:
		c.probe = tcpProbe{port: uint16(h.GetTcp().GetPort())}
	case h.GetGrpc() != nil:
		c.probe = newGRPC(h.GetGrpc())
	case h.GetExec() != nil:
		c.probe, err = compileExec(h.GetExec())
	default:
		err = errors.New("health: no probe is set")
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}
