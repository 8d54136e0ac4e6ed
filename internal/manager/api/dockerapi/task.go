package dockerapi

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/swarm"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// taskStates contains the names of a task's states. In Docker, a task that has been told to stop still
// counts as running.
var taskStates = map[warrenv1.TaskState]swarm.TaskState{
	warrenv1.TaskState_TASK_STATE_PENDING:   swarm.TaskStatePending,
	warrenv1.TaskState_TASK_STATE_ASSIGNED:  swarm.TaskStateAssigned,
	warrenv1.TaskState_TASK_STATE_PREPARING: swarm.TaskStatePreparing,
	warrenv1.TaskState_TASK_STATE_STARTING:  swarm.TaskStateStarting,
	warrenv1.TaskState_TASK_STATE_RUNNING:   swarm.TaskStateRunning,
	warrenv1.TaskState_TASK_STATE_STOPPING:  swarm.TaskStateRunning,
	warrenv1.TaskState_TASK_STATE_COMPLETE:  swarm.TaskStateComplete,
	warrenv1.TaskState_TASK_STATE_FAILED:    swarm.TaskStateFailed,
	warrenv1.TaskState_TASK_STATE_SHUTDOWN:  swarm.TaskStateShutdown,
	warrenv1.TaskState_TASK_STATE_REJECTED:  swarm.TaskStateRejected,
	warrenv1.TaskState_TASK_STATE_LOST:      swarm.TaskStateOrphaned,
}

// allTaskStates contains the states that Docker has.
var allTaskStates = []string{
	"new", "allocated", "pending", "assigned", "accepted", "preparing", "ready", "starting", "running",
	"complete", "shutdown", "failed", "rejected", "remove", "orphaned",
}

var desiredStates = map[warrenv1.DesiredState]swarm.TaskState{
	warrenv1.DesiredState_DESIRED_STATE_RUNNING:  swarm.TaskStateRunning,
	warrenv1.DesiredState_DESIRED_STATE_SHUTDOWN: swarm.TaskStateShutdown,
	warrenv1.DesiredState_DESIRED_STATE_REMOVE:   swarm.TaskStateRemove,
}

// desiredState returns the desired state of a task in Docker's words. There, a task that has ended is never
// desired to run: swarm-cronjob would wait for its end. A task of a job is desired to complete.
func (w *world) desiredState(t *warrenv1.Task) swarm.TaskState {
	if t.GetDesired() != warrenv1.DesiredState_DESIRED_STATE_RUNNING {
		return desiredStates[t.GetDesired()]
	}
	state := t.GetStatus().GetState()
	switch {
	case state <= warrenv1.TaskState_TASK_STATE_COMPLETE && specs.IsJob(w.services[t.GetServiceId()].GetSpec()):
		return swarm.TaskStateComplete
	case state >= warrenv1.TaskState_TASK_STATE_COMPLETE:
		return swarm.TaskStateShutdown
	}
	return swarm.TaskStateRunning
}

// world is what the descriptions of tasks refer to.
type world struct {
	*names
	services map[string]*warrenv1.Service // by id
	specs    map[string]*swarm.ServiceSpec
}

func (h *Handler) world(ctx context.Context) (*world, error) {
	n, err := h.readNames(ctx)
	if err != nil {
		return nil, err
	}
	entries, err := h.allServices(ctx)
	if err != nil {
		return nil, err
	}
	w := &world{names: n, services: map[string]*warrenv1.Service{}, specs: map[string]*swarm.ServiceSpec{}}
	for _, e := range entries {
		w.services[e.GetService().GetMeta().GetId()] = e.GetService()
	}
	return w, nil
}

// spec returns the current spec of a service. Tasks of one service share it.
func (w *world) spec(service string) *swarm.ServiceSpec {
	spec, ok := w.specs[service]
	if !ok {
		if s := w.services[service]; s != nil {
			spec = new(w.toDocker(s.GetSpec()))
		}
		w.specs[service] = spec
	}
	return spec
}

// task converts a task. Warren's lists do not contain the templates of earlier revisions: the task of
// such a revision gets the current template with its own image.
func (w *world) task(e *warrenv1.TaskEntry) swarm.Task {
	t := e.GetTask()
	status := t.GetStatus()
	to := swarm.Task{
		ID: t.GetMeta().GetId(), Meta: meta(t.GetMeta()), Annotations: swarm.Annotations{Labels: map[string]string{}},
		ServiceID: t.GetServiceId(), Slot: int(t.GetSlot()), NodeID: t.GetNodeId(), DesiredState: w.desiredState(t),
		Status: swarm.TaskStatus{Timestamp: status.GetSince().AsTime(), State: taskStates[status.GetState()], Message: status.GetMessage()},
	}
	if to.Status.Message == "" {
		to.Status.Message = string(to.Status.State)
	}
	if to.Status.State != swarm.TaskStateRunning {
		to.Status.Err = status.GetError()
	}
	if to.Status.Err == "" && to.Status.State == swarm.TaskStatePending {
		to.Status.Err = status.GetMessage()
	}
	if spec := w.spec(t.GetServiceId()); spec != nil {
		to.Spec = spec.TaskTemplate
		own := *spec.TaskTemplate.ContainerSpec
		own.Image = e.GetImage()
		to.Spec.ContainerSpec = &own
		for _, p := range spec.EndpointSpec.Ports {
			if p.PublishMode == swarm.PortConfigPublishModeHost {
				to.Status.PortStatus.Ports = append(to.Status.PortStatus.Ports, p)
			}
		}
	} else {
		to.Spec.ContainerSpec = &swarm.ContainerSpec{Image: e.GetImage()}
	}
	if specs.IsJob(w.services[t.GetServiceId()].GetSpec()) {
		to.JobIteration = &swarm.Version{Index: t.GetRevision()} // `docker service create` waits for the tasks of this run
	}
	if status.GetAttempt() > 0 {
		to.Status.ContainerStatus = &swarm.ContainerStatus{ContainerID: containerID(to.ID), PID: int(status.GetPid()), ExitCode: int(status.GetExit().GetCode())}
	}
	if addr, err := netip.ParseAddr(status.GetAddress()); err == nil {
		for _, name := range w.networkNames(t.GetServiceId()) {
			to.NetworksAttachments = append(to.NetworksAttachments, swarm.NetworkAttachment{
				Network: swarm.Network{
					ID: idOf(w.networks, name), Spec: swarm.NetworkSpec{Annotations: swarm.Annotations{Name: name, Labels: map[string]string{}}, Scope: "swarm"},
					DriverState: swarm.Driver{Name: overlay},
				},
				Addresses: []netip.Prefix{netip.PrefixFrom(addr, addr.BitLen())},
			})
		}
	}
	return to
}

func (w *world) networkNames(service string) []string {
	attachments := w.services[service].GetSpec().GetNetworks()
	if len(attachments) == 0 {
		return []string{network.NetworkDefault}
	}
	var all []string
	for _, a := range attachments {
		all = append(all, a.GetNetwork())
	}
	return all
}

func (h *Handler) listTasks(r *http.Request) (any, error) {
	f, err := readFilters(r, "name", "id", "label", "service", "node", "desired-state", "_up-to-date", "runtime")
	f.lower("name", "desired-state")
	if err := cmp.Or(err, f.check("desired-state", allTaskStates...)); err != nil {
		return nil, err
	}
	w, err := h.world(r.Context())
	if err != nil {
		return nil, err
	}
	entries, err := h.allTasks(r.Context(), w, f)
	if err != nil {
		return nil, err
	}
	entries = slices.DeleteFunc(entries, func(e *warrenv1.TaskEntry) bool {
		t := e.GetTask()
		service := w.services[t.GetServiceId()]
		return !f.prefix("name", containerName(t)) || !f.prefix("id", t.GetMeta().GetId()) ||
			!f.prefix("node", t.GetNodeId()) && !f.has("node", e.GetNodeHostname()) ||
			!f.has("desired-state", string(w.desiredState(t))) || !f.has("runtime", string(swarm.RuntimeContainer)) ||
			!f.labels("label", service.GetSpec().GetLabels()) && !f.labels("label", service.GetSpec().GetTask().GetContainer().GetLabels()) ||
			len(f["_up-to-date"]) > 0 && t.GetRevision() != service.GetRevision()
	})
	tasks := make([]swarm.Task, len(entries)) // of the right size, because tasks are large and programs poll this list
	for i, e := range entries {
		tasks[i] = hideMessages(r.Context(), w.task(e))
	}
	return tasks, nil
}

// allTasks returns the tasks of the services in the filter, which contains names or ids, or of all
// services. As in Swarm, it fails if there is no such service: programs learn from this that a service is
// gone.
func (h *Handler) allTasks(ctx context.Context, w *world, f filters) ([]*warrenv1.TaskEntry, error) {
	refs := []string{""}
	if len(f["service"]) > 0 {
		var known []named[string]
		for id, s := range w.services {
			if !s.GetRemoving() {
				known = append(known, named[string]{id, s.GetSpec().GetName(), id})
			}
		}
		refs = nil
		for _, wanted := range f["service"] {
			id, err := find("service", strings.ToLower(wanted), known)
			if err != nil {
				return nil, spelled(err, "service", wanted)
			}
			refs = append(refs, id)
		}
		slices.Sort(refs)
		refs = slices.Compact(refs)
	}
	var all []*warrenv1.TaskEntry
	for _, ref := range refs {
		tasks, err := rpc.All(ctx, h.calls.tasks.ListTasks, func(token string) *warrenv1.ListTasksRequest {
			return &warrenv1.ListTasksRequest{Service: ref, RunningOnly: slices.Equal(f["desired-state"], []string{"running"}), PageToken: token}
		}, (*warrenv1.ListTasksResponse).GetTasks)
		if err != nil {
			return nil, err
		}
		all = append(all, tasks...)
	}
	return all, nil
}

func (h *Handler) inspectTask(r *http.Request) (any, error) {
	res, err := h.calls.tasks.GetTask(r.Context(), &warrenv1.GetTaskRequest{Ref: r.PathValue("id")})
	if err != nil {
		return nil, err
	}
	w, err := h.world(r.Context())
	if err != nil {
		return nil, err
	}
	to := hideMessages(r.Context(), w.task(res.GetEntry()))
	template := w.taskToDocker(res.GetSpec())
	template.Networks, template.Placement = to.Spec.Networks, to.Spec.Placement
	to.Spec = template
	return to, nil
}
