package dockerapi

import (
	"cmp"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// listContainers returns the containers of all tasks in the cluster, newest first. The filters have the
// meanings that they have in moby's daemon/list.go.
func (h *Handler) listContainers(r *http.Request) (any, error) {
	f, err := readContainerFilter(r)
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
	node := nodeOf(r.Context())
	entries = slices.DeleteFunc(entries, func(e *warrenv1.TaskEntry) bool {
		return e.GetTask().GetStatus().GetAttempt() == 0 || node != "" && node != e.GetTask().GetNodeId()
	})
	slices.SortStableFunc(entries, func(a, b *warrenv1.TaskEntry) int {
		return b.GetTask().GetMeta().GetCreatedAt().AsTime().Compare(a.GetTask().GetMeta().GetCreatedAt().AsTime())
	})
	if entries, err = f.between(entries); err != nil {
		return nil, err
	}
	limit, _ := strconv.Atoi(r.URL.Query().Get("limit")) // clients send -1 or nothing for no limit
	all := flag(r, "all") || limit > 0 || len(f.filters["status"]) > 0
	found := []container.Summary{}
	for _, e := range entries {
		if limit > 0 && len(found) == limit {
			break
		}
		if !all && containerState(e.GetTask()) != container.StateRunning {
			continue
		}
		if c := w.summary(e); f.accepts(&c, e.GetTask().GetStatus()) {
			found = append(found, c)
		}
	}
	return found, nil
}

// summary describes the container of a task. Labels, mounts and ports are those of the service's current
// template: see world.task.
func (w *world) summary(e *warrenv1.TaskEntry) container.Summary {
	t, status := e.GetTask(), e.GetTask().GetStatus()
	spec := w.services[t.GetServiceId()].GetSpec()
	to := container.Summary{
		ID: containerID(t.GetMeta().GetId()), Names: []string{"/" + containerName(t)}, State: containerState(t),
		Image: e.GetImage(), ImageID: status.GetImageDigest(), Created: t.GetMeta().GetCreatedAt().GetSeconds(),
		Labels: containerLabels(t, spec.GetTask().GetContainer().GetLabels(), spec.GetLabels()),
		Mounts: mountPoints(t, spec.GetTask()), Ports: []container.PortSummary{},
		Health:          &container.HealthSummary{Status: container.NoHealthcheck},
		NetworkSettings: &container.NetworkSettingsSummary{Networks: w.endpoints(e)},
	}
	if to.State != container.StateRunning {
		ago := units.HumanDuration(time.Since(status.GetSince().AsTime()))
		to.Status = fmt.Sprintf("Exited (%d) %s ago", exitCode(status), ago)
		return to
	}
	to.Status, to.Ports = "Up "+units.HumanDuration(time.Since(status.GetStartedAt().AsTime())), containerPorts(spec, status)
	if health, checked := healthStates[status.GetHealth().GetState()]; checked {
		to.Health.Status = health
		to.Status += " (" + strings.Replace(string(health), "starting", "health: starting", 1) + ")"
	}
	return to
}

// containerPorts returns the ports of a running container. As in a Swarm, a port that all nodes publish
// belongs to the service, so the container only exposes its target.
func containerPorts(spec *warrenv1.ServiceSpec, status *warrenv1.TaskStatus) []container.PortSummary {
	ports := []container.PortSummary{}
	add := func(p *warrenv1.PortSpec, published uint32) {
		port := container.PortSummary{PrivatePort: uint16(p.GetTarget()), PublicPort: uint16(published), Type: string(protocolName(p.GetProtocol()))}
		known := slices.ContainsFunc(ports, func(o container.PortSummary) bool { return o.PrivatePort == port.PrivatePort && o.Type == port.Type })
		if published != 0 {
			port.IP = netip.IPv4Unspecified()
			if addr, err := netip.ParseAddr(p.GetAddress()); err == nil {
				port.IP = addr
			}
		}
		if port.PrivatePort != 0 && (published != 0 || !known) {
			ports = append(ports, port)
		}
	}
	for _, p := range spec.GetTask().GetHostPorts() {
		add(p, p.GetPublished())
	}
	for _, p := range spec.GetEndpoint().GetPorts() {
		add(p, 0)
	}
	add(&warrenv1.PortSpec{Target: status.GetExposedPort()}, 0)
	return ports
}

// containerFilter contains the filters of a list of containers, and those of their values that need
// parsing.
type containerFilter struct {
	filters
	name            func(string) bool
	expose, publish []network.PortRange
}

func readContainerFilter(r *http.Request) (*containerFilter, error) {
	all, err := readFilters(r, "ancestor", "before", "expose", "exited", "health", "id", "isolation", "is-task", "label", "name",
		"network", "publish", "since", "status", "volume")
	if err != nil {
		return nil, err
	}
	f := &containerFilter{filters: all}
	for _, code := range all["exited"] {
		if _, err := strconv.Atoi(code); err != nil {
			return nil, problem(http.StatusBadRequest, "invalid filter 'exited=%s': use an exit code, such as 0", code)
		}
	}
	for key, ranges := range map[string]*[]network.PortRange{"expose": &f.expose, "publish": &f.publish} {
		for _, value := range all[key] {
			ports, err := network.ParsePortRange(value)
			if err != nil {
				return nil, problem(http.StatusBadRequest, "invalid filter '%s=%s': use ports such as 80 or 8000-8080/udp", key, value)
			}
			*ranges = append(*ranges, ports)
		}
	}
	f.name, err = all.pattern("name")
	return f, cmp.Or(err, all.check("is-task", booleans...), all.check("health", "starting", "healthy", "unhealthy", "none"),
		all.check("status", "created", "running", "paused", "restarting", "removing", "exited", "dead"))
}

// between applies the filters before and since to tasks that are sorted by age, newest first.
func (f *containerFilter) between(entries []*warrenv1.TaskEntry) ([]*warrenv1.TaskEntry, error) {
	if len(f.filters["before"])+len(f.filters["since"]) == 0 {
		return entries, nil
	}
	positions := make([]named[int], len(entries))
	for i, e := range entries {
		positions[i] = named[int]{containerID(e.GetTask().GetMeta().GetId()), containerName(e.GetTask()), i}
	}
	from, to := 0, len(entries)
	for _, key := range []string{"before", "since"} {
		for _, ref := range f.filters[key] {
			i, err := find("container", strings.TrimPrefix(ref, "/"), positions)
			switch {
			case err != nil:
				return nil, err
			case key == "before":
				from = max(from, i+1)
			default:
				to = min(to, i)
			}
		}
	}
	return entries[min(from, to):to], nil
}

// accepts reports whether a container meets all conditions except before and since. `status` is that of
// its task.
func (f *containerFilter) accepts(c *container.Summary, status *warrenv1.TaskStatus) bool {
	hasImage := func(wanted string) bool { return isImage(wanted, c.Image) || isImage(wanted, "@"+c.ImageID) }
	exitedWith := func(wanted string) bool {
		code, _ := strconv.Atoi(wanted)
		known := status.GetExit() != nil || status.GetState() == warrenv1.TaskState_TASK_STATE_LOST
		return c.State != container.StateRunning && known && exitCode(status) == code
	}
	mounts := func(wanted string) bool {
		return slices.ContainsFunc(c.Mounts, func(m container.MountPoint) bool {
			return wanted == m.Destination || wanted == cmp.Or(m.Name, m.Source)
		})
	}
	joins := func(wanted string) bool {
		for name, endpoint := range c.NetworkSettings.Networks {
			if strings.EqualFold(name, wanted) || strings.HasPrefix(endpoint.NetworkID, wanted) {
				return true
			}
		}
		return false
	}
	hasPort := len(f.expose)+len(f.publish) == 0 || slices.ContainsFunc(c.Ports, func(p container.PortSummary) bool {
		return inRanges(f.expose, p.PrivatePort, p.Type) || p.PublicPort != 0 && inRanges(f.publish, p.PublicPort, p.Type)
	})
	return f.prefix("id", c.ID) && (f.name(c.Names[0]) || f.name(c.Names[0][1:])) && f.labels("label", c.Labels) &&
		f.has("status", string(c.State)) && f.has("health", string(c.Health.Status)) && f.any("exited", exitedWith) &&
		f.is("is-task", true) && f.has("isolation", string(container.IsolationDefault)) &&
		f.any("ancestor", hasImage) && f.any("volume", mounts) && f.any("network", joins) && hasPort
}

func inRanges(ranges []network.PortRange, port uint16, protocol string) bool {
	return slices.ContainsFunc(ranges, func(r network.PortRange) bool {
		return string(r.Proto()) == protocol && r.Start() <= port && port <= r.End()
	})
}

// lostExitCode is the exit code that Docker gives to a container that was running when its machine failed.
const lostExitCode = 255

// exitCode returns the exit code of a task's container.
func exitCode(status *warrenv1.TaskStatus) int {
	if status.GetState() == warrenv1.TaskState_TASK_STATE_LOST {
		return lostExitCode
	}
	return int(status.GetExit().GetCode())
}
