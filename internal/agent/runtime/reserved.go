package runtime

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/containerd/api/services/tasks/v1"
	"github.com/containerd/containerd/api/types/task"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"

	"github.com/cuemby/warren/internal/agent/workload"
)

// chooseDevices chooses devices of the node for a new container, according to the reservations of
// its task. Until releaseDevices is called for the container, no other container gets these
// devices. After that, the container's label labelDevices reserves the devices while the
// container's program runs.
func (r *Runtime) chooseDevices(ctx context.Context, c workload.Container) ([]string, error) {
	needed := c.Spec.GetReservations().GetDevices()
	if len(needed) == 0 || c.Trial {
		return nil, nil
	}
	if r.options.Devices == nil {
		return nil, errors.New("this agent cannot assign devices to tasks")
	}
	r.choosing.Lock()
	defer r.choosing.Unlock()
	used, before, err := r.devicesInUse(ctx, c)
	if err != nil {
		return nil, err
	}
	chosen, err := r.options.Devices.Choose(needed, used, before)
	if err == nil {
		r.claimed[c.ID] = chosen
	}
	return chosen, err
}

// releaseDevices ends the reservation that chooseDevices has made for a container.
func (r *Runtime) releaseDevices(id string) {
	r.choosing.Lock()
	defer r.choosing.Unlock()
	delete(r.claimed, id)
}

// devicesInUse returns the devices of other containers that run or are being created, and those that
// the last container of the same task had.
func (r *Runtime) devicesInUse(ctx context.Context, c workload.Container) (used, before []string, err error) {
	for id, names := range r.claimed {
		if id != c.ID {
			used = append(used, names...)
		}
	}
	records, err := r.client.ContainerService().List(ctx, `labels."`+labelDevices+`"`)
	if err != nil {
		return nil, nil, err
	}
	last := uint64(0)
	for _, record := range records {
		names := parseDevices(record.Labels[labelDevices])
		if attempt, _ := strconv.ParseUint(record.Labels[labelAttempt], 10, 32); record.Labels[labelTask] == c.TaskID && attempt >= last {
			last, before = attempt, names
		}
		if record.Labels[labelTask] == c.TaskID {
			// Ignore the devices of earlier attempts of the same task: their programs have ended,
			// because at most one program of a task runs at a time. An earlier attempt may still
			// have a process if the agent was killed before it started the attempt's program. Such
			// an attempt is being removed.
			continue
		}
		ended, err := r.hasEnded(ctx, record.ID)
		if err != nil {
			return nil, nil, err
		}
		if !ended {
			used = append(used, names...)
		}
	}
	return used, before, nil
}

// hasEnded reports whether a container's process has ended or does not exist.
func (r *Runtime) hasEnded(ctx context.Context, id string) (bool, error) {
	response, err := r.client.TaskService().Get(ctx, &tasks.GetRequest{ContainerID: id})
	switch err = errgrpc.ToNative(err); {
	case errdefs.IsNotFound(err):
		return true, nil
	case err != nil:
		return false, err
	case response.GetProcess().GetStatus() == task.Status_UNKNOWN: // its shim did not answer
		state, _ := r.stateFromKernel(ctx, id)
		return state == stateStopped, nil
	}
	return response.GetProcess().GetStatus() == task.Status_STOPPED, nil
}

// formatDevices returns the value of labelDevices for some devices: vendor.com/gpu=0,1 for
// vendor.com/gpu=0 and vendor.com/gpu=1. The kinds are separated by spaces. containerd limits the
// length of a label to 4,096 bytes, so each kind is mentioned only once.
func formatDevices(names []string) string {
	var label strings.Builder
	last := ""
	for _, name := range slices.SortedStableFunc(slices.Values(names), func(a, b string) int { return cmp.Compare(kindOf(a), kindOf(b)) }) {
		if kind := kindOf(name); kind != last {
			if last != "" {
				label.WriteByte(' ')
			}
			label.WriteString(name)
			last = kind
		} else {
			label.WriteString("," + strings.TrimPrefix(name, kind+"="))
		}
	}
	return label.String()
}

func kindOf(device string) string {
	kind, _, _ := strings.Cut(device, "=")
	return kind
}

func parseDevices(label string) (names []string) {
	for group := range strings.FieldsSeq(label) {
		kind, list, _ := strings.Cut(group, "=")
		for name := range strings.SplitSeq(list, ",") {
			names = append(names, kind+"="+name)
		}
	}
	return names
}
