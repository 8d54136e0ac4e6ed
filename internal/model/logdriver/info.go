package logdriver

import (
	"regexp"
	"strings"
	"time"
)

// Labels that Docker Swarm gives to containers. Templates and dashboards of its users select services
// and stacks by them.
const (
	LabelService = "com.docker.swarm.service.name"
	LabelStack   = "com.docker.stack.namespace"
)

// Info describes the container of a task. Templates such as {{.Name}} use its fields and methods. They
// have the names that they have in Docker (daemon/logger/loginfo.go).
type Info struct {
	Config             Options
	ContainerID        string
	ContainerName      string
	ContainerCommand   []string
	ContainerImageID   string
	ContainerImageName string
	ContainerCreated   time.Time
	ContainerEnv       []string // NAME=VALUE
	ContainerLabels    map[string]string
	DaemonName         string
	NodeHostname       string
}

// ID returns the beginning of the container's id.
func (i Info) ID() string { return beginning(i.ContainerID) }

// FullID returns the container's id.
func (i Info) FullID() string { return i.ContainerID }

// Name returns the container's name, without the slash that Docker's names begin with.
func (i Info) Name() string { return strings.TrimPrefix(i.ContainerName, "/") }

// DockerName returns the name that Docker Swarm gives to the container: /SERVICE.SLOT.TASK-ID, or
// /SERVICE.NODE-ID.TASK-ID for a global service.
func DockerName(i Info) string {
	name := i.ContainerName
	if service := i.ContainerLabels[LabelService]; name == service+"."+i.NodeHostname {
		name = service + "." + i.ContainerLabels["com.docker.swarm.node.id"]
	}
	return "/" + name + "." + i.ContainerID
}

// Command returns the program with its arguments.
func (i Info) Command() string { return strings.Join(i.ContainerCommand, " ") }

// ImageID returns the beginning of the image's digest.
func (i Info) ImageID() string { return beginning(i.ContainerImageID) }

// ImageFullID returns the image's digest.
func (i Info) ImageFullID() string { return i.ContainerImageID }

// ImageName returns the image as the user has written it.
func (i Info) ImageName() string { return i.ContainerImageName }

// Hostname returns the name of the node.
func (i Info) Hostname() string { return i.NodeHostname }

// beginning returns the first twelve characters of an id, as Docker shows them.
func beginning(id string) string {
	id = strings.TrimPrefix(id, "sha256:")
	return id[:min(len(id), 12)]
}

// ExtraAttributes returns the labels and environment variables that the options labels, labels-regex,
// env and env-regex select. The function `rename`, if it is not nil, changes their names.
func (i Info) ExtraAttributes(rename func(string) string) map[string]string {
	selected := map[string]string{}
	add := func(values map[string]string, list, pattern string) {
		names := strings.Split(list, ",")
		var matching *regexp.Regexp
		if pattern != "" {
			matching, _ = regexp.Compile(pattern) // Check has refused wrong patterns, and new ones that are too large
		}
		for _, name := range names {
			if value, ok := values[name]; ok {
				selected[name] = value
			}
		}
		for name, value := range values {
			if matching != nil && matching.MatchString(name) {
				selected[name] = value
			}
		}
	}
	variables := map[string]string{}
	for _, variable := range i.ContainerEnv {
		if name, value, ok := strings.Cut(variable, "="); ok {
			variables[name] = value
		}
	}
	add(i.ContainerLabels, i.Config["labels"], i.Config["labels-regex"])
	add(variables, i.Config["env"], i.Config["env-regex"]) // a variable replaces the label of the same name
	if rename == nil {
		return selected
	}
	renamed := map[string]string{}
	for name, value := range selected {
		renamed[rename(name)] = value
	}
	return renamed
}
