package dockerapi

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// taskName returns the name that Docker gives the container of a task: SERVICE.SLOT.TASK, or
// SERVICE.NODE.TASK for a global service.
func taskName(e *warrenv1.TaskEntry) string {
	t := e.GetTask()
	slot := t.GetNodeId()
	if t.GetSlot() > 0 {
		slot = strconv.FormatUint(uint64(t.GetSlot()), 10)
	}
	return t.GetServiceName() + "." + slot + "." + t.GetMeta().GetId()
}

// labelsOf returns the labels of a task's container, with those by which programs find its service
// (moby: daemon/cluster/executor/container/container.go).
func (w *world) labelsOf(e *warrenv1.TaskEntry) map[string]string {
	t := e.GetTask()
	labels := map[string]string{}
	maps.Copy(labels, w.services[t.GetServiceId()].GetSpec().GetTask().GetContainer().GetLabels())
	labels["com.docker.swarm.node.id"] = t.GetNodeId()
	labels["com.docker.swarm.service.id"] = t.GetServiceId()
	labels["com.docker.swarm.service.name"], _ = shownName(t.GetServiceName(), w.services[t.GetServiceId()].GetSpec().GetLabels())
	labels["com.docker.swarm.task"] = ""
	labels["com.docker.swarm.task.id"] = t.GetMeta().GetId()
	labels["com.docker.swarm.task.name"] = taskName(e)
	return labels
}

func containerState(t *warrenv1.Task) container.ContainerState {
	switch taskStates[t.GetStatus().GetState()] {
	case swarm.TaskStateRunning:
		return container.StateRunning
	case swarm.TaskStateComplete, swarm.TaskStateFailed, swarm.TaskStateShutdown, swarm.TaskStateRejected, swarm.TaskStateOrphaned:
		return container.StateExited
	}
	return container.StateCreated
}

// listContainers returns the containers of all tasks in the cluster.
func (h *Handler) listContainers(r *http.Request) (any, error) {
	f, err := readFilters(r, "ancestor", "before", "expose", "exited", "health", "id", "isolation", "is-task", "label", "name", "network", "publish", "since", "status", "volume")
	if err != nil {
		return nil, err
	}
	w, err := h.world(r.Context())
	if err != nil {
		return nil, err
	}
	entries, err := h.allTasks(r.Context(), w, nil)
	if err != nil {
		return nil, err
	}
	found := []container.Summary{}
	for _, e := range entries {
		t := e.GetTask()
		state := containerState(t)
		if node := nodeOf(r.Context()); node != "" && node != t.GetNodeId() {
			continue
		}
		if t.GetStatus().GetAttempt() == 0 || state != container.StateRunning && !flag(r, "all") && len(f["status"]) == 0 {
			continue
		}
		labels := w.labelsOf(e)
		id := containerID(t.GetMeta().GetId())
		if !f.prefix("id", id) || !f.contains("name", "/"+taskName(e)) || !f.labels("label", labels) || !f.has("status", string(state)) || !f.has("ancestor", e.GetImage()) ||
			!f.has("is-task", "true") {
			continue
		}
		since := t.GetStatus().GetStartedAt().AsTime()
		words := "Up " + units.HumanDuration(time.Since(since))
		if state != container.StateRunning {
			words = fmt.Sprintf("Exited (%d) %s ago", t.GetStatus().GetExit().GetCode(), units.HumanDuration(time.Since(t.GetStatus().GetSince().AsTime())))
		}
		found = append(found, container.Summary{
			ID: id, Names: []string{"/" + taskName(e)}, Image: e.GetImage(), ImageID: t.GetStatus().GetImageDigest(), Created: t.GetMeta().GetCreatedAt().GetSeconds(),
			Command: "", Ports: []container.PortSummary{}, Labels: labels, State: state, Status: words, Mounts: []container.MountPoint{},
			NetworkSettings: &container.NetworkSettingsSummary{Networks: w.endpoints(e)},
		})
	}
	slices.SortFunc(found, func(a, b container.Summary) int { return int(b.Created - a.Created) })
	return found, nil
}

func (w *world) endpoints(e *warrenv1.TaskEntry) map[string]*network.EndpointSettings {
	t, all := e.GetTask(), map[string]*network.EndpointSettings{}
	addr, err := netip.ParseAddr(t.GetStatus().GetAddress())
	if err != nil {
		return all
	}
	ipv6, _ := netip.ParseAddr(e.GetIpv6Address()) // the zero Addr if the task has none
	for _, name := range w.networkNames(t.GetServiceId()) {
		all[name] = &network.EndpointSettings{
			NetworkID: idOf(w.networks, name), IPAddress: addr, IPPrefixLen: addr.BitLen(), GlobalIPv6Address: ipv6, GlobalIPv6PrefixLen: ipv6.BitLen(),
		}
	}
	return all
}

// containerTask returns the task of a container. Containers have an id, the names SERVICE.SLOT and
// SERVICE.SLOT.TASK, and the id of their task, which is also their hostname.
func (h *Handler) containerTask(ctx context.Context, ref string) (*warrenv1.GetTaskResponse, error) {
	if name, id, ok := cutLast(strings.TrimPrefix(ref, "/"), "."); ok && strings.Contains(name, ".") {
		ref = id
	}
	res, err := h.calls.tasks.GetTask(ctx, &warrenv1.GetTaskRequest{Ref: taskOf(ref)})
	if statusOf(err) == http.StatusNotFound && taskOf(ref) != ref {
		res, err = h.calls.tasks.GetTask(ctx, &warrenv1.GetTaskRequest{Ref: ref})
	}
	if statusOf(err) == http.StatusNotFound {
		return nil, problem(http.StatusNotFound, "No such container: %s", ref)
	}
	if err == nil && hidesNode(ctx, res.GetEntry().GetTask().GetNodeId()) { // Docker does not know it either
		return nil, problem(http.StatusNotFound, "No such container: %s %s", ref, onOtherNode)
	}
	return res, err
}

// cutLast is like strings.Cut, at the last separator.
func cutLast(text, separator string) (before, after string, found bool) {
	if i := strings.LastIndex(text, separator); i >= 0 {
		return text[:i], text[i+len(separator):], true
	}
	return text, "", false
}

func (h *Handler) inspectContainer(r *http.Request) (any, error) {
	res, err := h.containerTask(r.Context(), r.PathValue("id"))
	if err != nil {
		return nil, err
	}
	w, err := h.world(r.Context())
	if err != nil {
		return nil, err
	}
	w.limited = false // a task sees the containers of its own node completely
	e := res.GetEntry()
	t, c := e.GetTask(), w.taskToDocker(res.GetSpec()).ContainerSpec
	state := containerState(t)
	to := container.InspectResponse{
		ID: containerID(t.GetMeta().GetId()), Created: t.GetMeta().GetCreatedAt().AsTime().Format(time.RFC3339Nano), Name: "/" + taskName(e), Args: []string{},
		Image: t.GetStatus().GetImageDigest(), RestartCount: int(max(t.GetStatus().GetAttempt(), 1)) - 1, Driver: "overlayfs", Platform: "linux", ExecIDs: []string{},
		State: &container.State{
			Status: state, Running: state == container.StateRunning, Pid: int(t.GetStatus().GetPid()), ExitCode: int(t.GetStatus().GetExit().GetCode()),
			OOMKilled: t.GetStatus().GetExit().GetOomKilled(), Error: t.GetStatus().GetError(),
			StartedAt: t.GetStatus().GetStartedAt().AsTime().Format(time.RFC3339Nano), FinishedAt: time.Time{}.Format(time.RFC3339Nano),
		},
		HostConfig: hostConfig(res.GetSpec()),
		Config: &container.Config{
			Hostname: t.GetMeta().GetId(), User: c.User, Tty: c.TTY, OpenStdin: c.OpenStdin, Env: c.Env, Cmd: c.Args, Entrypoint: c.Command, Image: e.GetImage(),
			WorkingDir: c.Dir, Labels: w.labelsOf(e), StopSignal: c.StopSignal, Healthcheck: c.Healthcheck,
		},
		NetworkSettings: &container.NetworkSettings{Ports: network.PortMap{}, Networks: w.endpoints(e)}, Mounts: []container.MountPoint{},
	}
	if command := slices.Concat(c.Command, c.Args); len(command) > 0 {
		to.Path, to.Args = command[0], command[1:]
	}
	if at := t.GetStatus().GetExit().GetAt(); at != nil {
		to.State.FinishedAt = at.AsTime().Format(time.RFC3339Nano)
	}
	switch t.GetStatus().GetHealth().GetState() {
	case warrenv1.HealthState_HEALTH_STATE_STARTING:
		to.State.Health = &container.Health{Status: container.Starting}
	case warrenv1.HealthState_HEALTH_STATE_HEALTHY:
		to.State.Health = &container.Health{Status: container.Healthy}
	case warrenv1.HealthState_HEALTH_STATE_UNHEALTHY:
		to.State.Health = &container.Health{Status: container.Unhealthy}
	}
	for _, m := range c.Mounts {
		point := container.MountPoint{Type: m.Type, Source: m.Source, Destination: m.Target, RW: !m.ReadOnly}
		if m.Type == mount.TypeVolume {
			point.Name, point.Driver = m.Source, "local"
		}
		to.Mounts = append(to.Mounts, point)
	}
	return to, nil
}

// hostConfig returns the settings of a task's container that Docker keeps apart from those of its program.
func hostConfig(t *warrenv1.TaskSpec) *container.HostConfig {
	c, limits := t.GetContainer(), t.GetLimits()
	to := &container.HostConfig{
		NetworkMode: "default", LogConfig: container.LogConfig{Type: "json-file", Config: map[string]string{}}, Init: new(c.GetInit()), ReadonlyRootfs: c.GetReadOnly(),
		CapAdd: c.GetCapAdd(), CapDrop: c.GetCapDrop(), Sysctls: c.GetSysctls(),
		Resources: container.Resources{
			NanoCPUs: limits.GetNanoCpus(), Memory: limits.GetMemoryBytes(), MemorySwap: limits.GetMemorySwapBytes(), MemoryReservation: t.GetReservations().GetMemoryBytes(),
		},
	}
	if to.MemorySwap == 0 {
		to.MemorySwap = 2 * to.Memory
	}
	if pids := limits.GetPids(); pids != 0 {
		to.PidsLimit = &pids
	}
	if log := logToDocker(t.GetLog()); log != nil {
		to.LogConfig = container.LogConfig{Type: log.Name, Config: orEmpty(log.Options)}
	}
	return to
}
