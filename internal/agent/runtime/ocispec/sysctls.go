package ocispec

import (
	"fmt"
	"maps"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// networkSysctls are the kernel parameters of a task's own network namespace if the template does
// not set them. They are those of Docker (moby, daemon/oci_linux.go): a program that does not run
// as root may listen on every port, and may send pings.
var networkSysctls = map[string]string{
	"net.ipv4.ip_unprivileged_port_start": "0",
	"net.ipv4.ping_group_range":           "0 2147483647",
}

// buildSysctls returns the kernel parameters. It refuses parameters that would have an effect
// outside the container.
func buildSysctls(sysctls map[string]string, network warrenv1.NetworkMode) (map[string]string, error) {
	built := make(map[string]string, len(sysctls)+len(networkSysctls))
	if network != warrenv1.NetworkMode_NETWORK_MODE_HOST {
		maps.Copy(built, networkSysctls)
	}
	for key, value := range sysctls {
		if problem := specs.Sysctl(key, network); problem != "" {
			return nil, fmt.Errorf("sysctl %s: %s", key, problem)
		}
		built[specs.SysctlName(key)] = value
	}
	return built, nil
}
