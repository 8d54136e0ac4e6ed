package ocispec

import (
	"fmt"
	"slices"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"

	rules "github.com/cuemby/warren/internal/model/specs"
)

// capabilityNames has the name of every capability, at the index of its number.
var capabilityNames = func() (names []string) {
	for _, name := range rules.Capabilities {
		names = append(names, "CAP_"+name)
	}
	return names
}()

// buildCapabilities drops capabilities from the default set, and then adds others. So a name that
// is in both lists is added, as in Docker (TweakCapabilities in moby's package oci/caps). If a list
// contains ALL, the other list has the exceptions. If both lists contain ALL, the container has all
// capabilities.
func buildCapabilities(add, drop []string, host Host) (*specs.LinuxCapabilities, error) {
	known := capabilityNames[:min(host.LastCapability+1, len(capabilityNames))]
	added, addAll, err := parseCapabilities("cap_add", add, known)
	if err != nil {
		return nil, err
	}
	dropped, dropAll, err := parseCapabilities("cap_drop", drop, known)
	if err != nil {
		return nil, err
	}
	set := []string{}
	for number, name := range known {
		base := slices.Contains(rules.DefaultCapabilities, rules.Capabilities[number])
		keep := base && !dropAll && !slices.Contains(dropped, name) || slices.Contains(added, name)
		if addAll {
			possible := host.Capabilities == 0 || host.Capabilities&(1<<number) != 0
			keep = possible && !slices.Contains(dropped, name)
		}
		if keep {
			set = append(set, name)
		}
	}
	// The capabilities are not inheritable and not ambient, so that a program that changes from
	// root to another user loses them.
	return &specs.LinuxCapabilities{Bounding: set, Effective: set, Permitted: set}, nil
}

func parseCapabilities(field string, given, known []string) (names []string, all bool, err error) {
	for _, text := range given {
		name := strings.ToUpper(text)
		if name == "ALL" || name == "CAP_ALL" {
			all = true
			continue
		}
		if !strings.HasPrefix(name, "CAP_") {
			name = "CAP_" + name
		}
		if !slices.Contains(known, name) {
			return nil, false, fmt.Errorf("%s: this node's kernel has no capability %s; capabilities(7) lists them", field, text)
		}
		names = append(names, name)
	}
	return names, all, nil
}

// MakePrivileged gives an additional process of a container all capabilities, and removes its AppArmor
// profile, as `docker exec --privileged` does. The container's seccomp filter and devices stay.
func MakePrivileged(process *specs.Process, host Host) (err error) {
	if process.ApparmorProfile != "" {
		process.ApparmorProfile = "unconfined"
	}
	process.Capabilities, err = buildCapabilities([]string{"ALL"}, nil, host)
	return err
}
