package ocispec

import (
	"fmt"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Names has the values for the placeholders in templates.
type Names = specs.Names

// maxHostname is the longest hostname that the kernel allows, although a domain name may be longer.
const maxHostname = 64

// Hostname returns the container's hostname: the template's, else the node's if the container uses
// the node's network (as under Docker), else the task's id.
func Hostname(names Names, spec *warrenv1.TaskSpec) (string, error) {
	given := spec.GetContainer().GetHostname()
	if given == "" {
		onNode := spec.GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_HOST
		if onNode && names.NodeHostname != "" && len(names.NodeHostname) <= maxHostname {
			return names.NodeHostname, nil
		}
		return names.TaskID, nil
	}
	hostname, err := names.Expand(given)
	if err != nil {
		return "", fmt.Errorf("hostname: %w", err)
	}
	if len(hostname) > maxHostname {
		return "", fmt.Errorf("hostname: %q is longer than the %d characters Linux allows", hostname, maxHostname)
	}
	return hostname, nil
}
