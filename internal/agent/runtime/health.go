package runtime

import (
	"errors"

	"github.com/containerd/typeurl/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The keys under which the image's HEALTHCHECK and SHELL are stored in containerd's record of a
// container. SHELL is stored as the command of an ExecProbe. Both are stored there because the
// image may be removed before a restarted agent resumes the container.
const (
	healthExtension = "warren.health"
	shellExtension  = "warren.shell"
)

// healthExtensions returns the extensions that store an image's health check and shell in a
// container's record.
func healthExtensions(health *warrenv1.HealthCheck, shell []string) (map[string]typeurl.Any, error) {
	extensions := map[string]typeurl.Any{}
	add := func(key string, value proto.Message) error {
		packed, err := anypb.New(value)
		extensions[key] = packed
		return err
	}
	var err error
	if health != nil {
		err = add(healthExtension, health)
	}
	if len(shell) > 0 {
		err = errors.Join(err, add(shellExtension, &warrenv1.ExecProbe{Command: shell}))
	}
	return extensions, err
}

// recordedShell returns the shell of a container's image, with the arguments before the command
// line. It is /bin/sh if the image sets none.
func recordedShell(extensions map[string]typeurl.Any) []string {
	shell := &warrenv1.ExecProbe{}
	if packed, ok := extensions[shellExtension]; ok && proto.Unmarshal(packed.GetValue(), shell) == nil && len(shell.GetCommand()) > 0 {
		return shell.GetCommand()
	}
	return []string{"/bin/sh", "-c"}
}

func recordedHealth(extensions map[string]typeurl.Any) *warrenv1.HealthCheck {
	packed, ok := extensions[healthExtension]
	if !ok {
		return nil
	}
	health := &warrenv1.HealthCheck{}
	if proto.Unmarshal(packed.GetValue(), health) != nil {
		return nil // not written by an agent
	}
	return health
}
