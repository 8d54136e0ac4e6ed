package stackcopy

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// killedFirst is the OOM score with which the kernel kills a program before all others.
const killedFirst = 1000

// task removes the settings with which a task could affect its node, or take resources from other tasks.
func (c *Copy) task(task *warrenv1.TaskSpec) {
	if task.GetLog().GetDriver() > warrenv1.LogDriver_LOG_DRIVER_NONE {
		c.noteIf(true, "no log driver")
		task.Log.Driver, task.Log.Options = 0, nil
	}
	// Without reservations, the scheduler never refuses another task because of a copy.
	c.noteIf(proto.Size(task.GetReservations()) > 0, "no reserved CPUs, memory or devices")
	task.Reservations = nil

	before := specs.HostAccess(task)
	c.container(task.GetContainer(), true)
	for _, step := range task.GetPreStart() {
		if step.GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_HOST || step.GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_OVERLAY {
			// If the task has no networks, a step on the overlay would not be limited to internal
			// networks, and could reach the outside.
			c.noteIf(true, "no other network for pre_start")
			step.Network = 0
		}
		step.Container = cmp.Or(step.GetContainer(), &warrenv1.ContainerSpec{})
		c.container(step.GetContainer(), len(step.GetContainer().GetCapDrop()) > 0 || slices.Contains(step.GetNotInherited(), "cap_drop"))
	}
	for _, hook := range slices.Concat(task.GetPostStart(), task.GetPreStop()) {
		hook.Privileged = false
	}
	if sharing := task.GetSharing(); sharing != nil {
		for _, namespace := range []*string{&sharing.Pid, &sharing.Ipc, &sharing.Uts} {
			if *namespace == specs.ShareHost {
				*namespace = ""
			}
		}
	}
	after := specs.HostAccess(task)
	for _, access := range before {
		c.noteIf(!slices.Contains(after, access), "no host access (%s)", access)
	}
}

// container is like task, for one container. `drops` is false for a step that inherits cap_drop.
func (c *Copy) container(spec *warrenv1.ContainerSpec, drops bool) {
	c.dropLabels(spec.GetLabels())
	c.noteIf(spec.GetDockerSocket() != 0, "no Docker socket")
	spec.DockerSocket, spec.Privileged, spec.HostCgroups, spec.Seccomp = 0, false, false, 0
	spec.Devices, spec.DeviceCgroupRules = nil, nil
	spec.CpuShares = min(spec.GetCpuShares(), specs.DefaultCPUShares)

	// With NET_RAW, a program on an internal network could send packets with a forged address.
	const raw = "NET_RAW"
	plain := func(name string) string { return strings.TrimPrefix(strings.ToUpper(name), "CAP_") }
	isRaw := func(name string) bool { return plain(name) == raw || plain(name) == "ALL" }
	keepsRaw := drops && !slices.ContainsFunc(spec.GetCapDrop(), isRaw)
	c.noteIf(keepsRaw || slices.ContainsFunc(spec.GetCapAdd(), isRaw) || spec.GetOomScoreAdj() != killedFirst,
		"no NET_RAW, and the OOM score %d", killedFirst)
	spec.OomScoreAdj = killedFirst
	spec.CapAdd = slices.DeleteFunc(spec.GetCapAdd(), func(name string) bool {
		return isRaw(name) || !slices.Contains(specs.DefaultCapabilities, plain(name))
	})
	if keepsRaw {
		spec.CapDrop = append(spec.CapDrop, raw)
	}
}
