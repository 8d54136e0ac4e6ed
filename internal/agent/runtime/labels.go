package runtime

import (
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/workload"
	"github.com/cuemby/warren/internal/model/logdriver"
	rules "github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Labels of our containers in containerd. They identify a container and are enough to resume it if
// the agent has lost its own data.
const (
	labelTask        = "warren.task"
	labelTaskName    = "warren.task.name"
	labelAttempt     = "warren.attempt"
	labelService     = "warren.service"
	labelServiceName = "warren.service.name"
	labelNode        = "warren.node"
	labelDigest      = images.LabelDigest
	labelStopSignal  = "warren.stop-signal"
	labelLogSize     = "warren.log.max-size"
	labelLogFiles    = "warren.log.max-files"
	labelLogDriver   = "warren.log.driver" // set only if it is none
	labelDevices     = "warren.devices"    // see formatDevices
)

const logDriverNone = "none"

func containerLabels(c workload.Container, stopSignal string) (map[string]string, error) {
	labels := map[string]string{
		labelTask:        c.TaskID,
		labelTaskName:    c.TaskName,
		labelAttempt:     strconv.FormatUint(uint64(c.Attempt), 10),
		labelService:     c.ServiceID,
		labelServiceName: c.ServiceName,
		labelNode:        c.NodeID,
		labelDigest:      c.Image.Digest,
		labelStopSignal:  stopSignal,
		labelLogSize:     strconv.FormatInt(c.Spec.GetLog().GetMaxSizeBytes(), 10),
		labelLogFiles:    strconv.FormatUint(uint64(c.Spec.GetLog().GetMaxFiles()), 10),
	}
	if !rules.KeepsOutput(c.Spec) {
		labels[labelLogDriver] = logDriverNone
	}
	for key, value := range c.Spec.GetContainer().GetLabels() {
		if problem := rules.ContainerLabel(key, value); problem != "" {
			return nil, fmt.Errorf("label %s: %s", key, problem)
		}
		labels[key] = value
	}
	return labels, nil
}

// logInfo describes a container to the log drivers that send its output to another system. Their
// options can select the labels that Docker Swarm gives to containers.
func logInfo(c workload.Container, process *specs.Process) logdriver.Info {
	labels := map[string]string{
		logdriver.LabelService: c.ServiceName, "com.docker.swarm.service.id": c.ServiceID, "com.docker.swarm.node.id": c.NodeID,
		"com.docker.swarm.task.id": c.TaskID, "com.docker.swarm.task.name": c.TaskName,
	}
	if c.Stack != "" {
		labels[logdriver.LabelStack] = c.Stack
	}
	maps.Copy(labels, c.Spec.GetContainer().GetLabels())
	return logdriver.Info{
		ContainerID: c.TaskID, ContainerName: c.TaskName, ContainerCommand: process.Args, ContainerImageID: c.Image.Digest,
		ContainerImageName: c.Spec.GetContainer().GetImage(), ContainerCreated: time.Now(), ContainerEnv: process.Env, ContainerLabels: labels,
		DaemonName: "warren-agent", NodeHostname: c.NodeHostname,
	}
}

func logOptions(labels map[string]string) *warrenv1.LogOptions {
	// Ignore the errors, because containerLabels has written valid numbers. 0 means the default.
	size, _ := strconv.ParseInt(labels[labelLogSize], 10, 64)
	files, _ := strconv.ParseUint(labels[labelLogFiles], 10, 32)
	options := &warrenv1.LogOptions{MaxSizeBytes: size, MaxFiles: uint32(files)}
	if labels[labelLogDriver] == logDriverNone {
		options.Driver = warrenv1.LogDriver_LOG_DRIVER_NONE
	}
	return options
}
