package taskops

import (
	"cmp"
	"context"
	"encoding/hex"
	"iter"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Handler shows tasks.
type Handler struct{ Store *state.Store }

var _ warrenv1connect.TaskServiceHandler = (*Handler)(nil)

// ListTasks implements warrenv1connect.TaskServiceHandler.
func (h *Handler) ListTasks(ctx context.Context, req *warrenv1.ListTasksRequest) (*warrenv1.ListTasksResponse, error) {
	after, err := parsePlace(req.GetPageToken())
	if err != nil {
		return nil, err
	}
	s, size := h.Store.Snapshot(), requests.PageSize(req.GetPageSize())
	tasks, err := selectTasks(s, scope.Of(ctx, s), req)
	if err != nil {
		return nil, err
	}
	res := &warrenv1.ListTasksResponse{}
	view := newTaskView(s)
	for t := range tasksAfter(view, tasks, after) {
		if len(res.Tasks) == size {
			res.NextPageToken = view.place(res.Tasks[size-1].GetTask()).token()
			break
		}
		res.Tasks = append(res.Tasks, view.entry(t))
	}
	return res, nil
}

// selectTasks iterates over the tasks that match a request. The tasks of one slot come directly one
// after the other. If the request names no node, the slots of each service are in order.
func selectTasks(s state.Snapshot, seen scope.Scope, req *warrenv1.ListTasksRequest) (iter.Seq[*warrenv1.Task], error) {
	var filters []func(*warrenv1.Task) bool
	tasks := tasksInServiceOrder(s)
	if ref := req.GetService(); ref != "" {
		service, err := requests.FindService(s, ref)
		if err != nil {
			return nil, err
		}
		tasks = s.TasksByService(service.GetMeta().GetId())
	}
	if ref := req.GetNode(); ref != "" {
		node, err := requests.FindNode(s, ref)
		if err != nil {
			return nil, err
		}
		if req.GetService() == "" {
			tasks = inOrder(s.TasksByNode(node.GetMeta().GetId()))
		} else {
			filters = append(filters, func(t *warrenv1.Task) bool { return t.GetNodeId() == node.GetMeta().GetId() })
		}
	}
	if seen.Limited {
		filters = append(filters, func(t *warrenv1.Task) bool { return seen.Has(s.Service(t.GetServiceId()).GetSpec()) })
	}
	if req.GetRunningOnly() {
		filters = append(filters, func(t *warrenv1.Task) bool {
			return t.GetDesired() == warrenv1.DesiredState_DESIRED_STATE_RUNNING
		})
	}
	return func(yield func(*warrenv1.Task) bool) {
		for t := range tasks {
			passes := !slices.ContainsFunc(filters, func(f func(*warrenv1.Task) bool) bool { return !f(t) })
			if passes && !yield(t) {
				return
			}
		}
	}, nil
}

// tasksInServiceOrder iterates over all tasks, ordered by the name of their service and then by
// slot.
func tasksInServiceOrder(s state.Snapshot) iter.Seq[*warrenv1.Task] {
	return func(yield func(*warrenv1.Task) bool) {
		for service := range s.ServicesFrom("") {
			for t := range s.TasksByService(service.GetMeta().GetId()) {
				if !yield(t) {
					return
				}
			}
		}
	}
}

// inOrder sorts a node's tasks by service and slot.
func inOrder(tasks iter.Seq[*warrenv1.Task]) iter.Seq[*warrenv1.Task] {
	return slices.Values(slices.SortedStableFunc(tasks, func(a, b *warrenv1.Task) int {
		return cmp.Or(strings.Compare(a.GetServiceName(), b.GetServiceName()), cmp.Compare(a.GetSlot(), b.GetSlot()))
	}))
}

// tasksAfter returns the tasks in the order of the list. It skips the tasks up to the position
// `after`, because earlier pages contain them. The argument `tasks` must contain all tasks of a
// slot one after the other. So tasksAfter can sort the tasks slot by slot, with only one slot in
// memory.
func tasksAfter(view *taskView, tasks iter.Seq[*warrenv1.Task], after place) iter.Seq[*warrenv1.Task] {
	return func(yield func(*warrenv1.Task) bool) {
		var slot []*warrenv1.Task
		flush := func() bool {
			slices.SortFunc(slot, func(a, b *warrenv1.Task) int { return view.place(a).compare(view.place(b)) })
			for _, t := range slot {
				if (after == nil || view.place(t).compare(after) > 0) && !yield(t) {
					return false
				}
			}
			slot = slot[:0]
			return true
		}
		for t := range tasks {
			if after != nil && slotBefore(t, after) {
				continue
			}
			if len(slot) > 0 && (slot[0].GetServiceId() != t.GetServiceId() || slot[0].GetSlot() != t.GetSlot()) && !flush() {
				return
			}
			slot = append(slot, t)
		}
		flush()
	}
}

// place is the position of a task in the list. It consists of the service's name, the slot (in
// hexadecimal, so that text order is numeric order), the node's hostname if the service has one
// slot for each node, the time of creation, and the id.
type place requests.Cursor

const placeParts = 5

func (p place) token() string { return requests.Cursor(p).Token() }

// compare orders by service and slot, and then from the newest task to the oldest.
func (p place) compare(q place) int {
	return cmp.Or(
		slices.Compare(p[:3], q[:3]),
		strings.Compare(q[3], p[3]),
		strings.Compare(q[4], p[4]),
	)
}

func parsePlace(token string) (place, error) {
	c, err := requests.ParseToken(token, placeParts)
	return place(c), err
}

// slotBefore reports whether the slot of t comes before the slot of p. The caller can then skip all
// tasks of t's slot.
func slotBefore(t *warrenv1.Task, p place) bool {
	return cmp.Or(strings.Compare(t.GetServiceName(), p[0]), strings.Compare(sortable(uint64(t.GetSlot())), p[1])) < 0
}

// sortable converts a number to text such that text order is numeric order.
func sortable(n uint64) string {
	var b [8]byte
	for i := range b {
		b[i] = byte(n >> (56 - 8*i))
	}
	return hex.EncodeToString(b[:])
}

// taskView creates the list entries of tasks. It caches values that many tasks share.
type taskView struct {
	snapshot state.Snapshot
	images   map[requests.Revision]string
	hosts    map[string]string
}

func newTaskView(s state.Snapshot) *taskView {
	return &taskView{snapshot: s, images: map[requests.Revision]string{}, hosts: map[string]string{}}
}

func (v *taskView) entry(t *warrenv1.Task) *warrenv1.TaskEntry {
	e := &warrenv1.TaskEntry{Task: t, NodeHostname: v.hostname(t.GetNodeId()), Image: v.image(t)}
	e.NodeDown = slot.OnDownNode(v.snapshot, t)
	e.Ipv6Address, e.PublicIpv6Address = netconfig.TaskIPv6(v.snapshot.Cluster(), v.snapshot.Node(t.GetNodeId()), t)
	return e
}

func (v *taskView) image(t *warrenv1.Task) string {
	of := requests.Revision{Service: t.GetServiceId(), Number: t.GetRevision()}
	image, known := v.images[of]
	if !known {
		image = v.snapshot.Revision(of.Service, of.Number).GetTask().GetContainer().GetImage()
		v.images[of] = image
	}
	return image
}

func (v *taskView) hostname(node string) string {
	hostname, known := v.hosts[node]
	if !known {
		hostname = v.snapshot.Hostname(node)
		v.hosts[node] = hostname
	}
	return hostname
}

func (v *taskView) place(t *warrenv1.Task) place {
	node := ""
	if t.GetSlot() == 0 {
		node = v.hostname(t.GetNodeId())
	}
	return place{
		t.GetServiceName(), sortable(uint64(t.GetSlot())), node,
		sortable(uint64(t.GetMeta().GetCreatedAt().AsTime().UnixNano())), t.GetMeta().GetId(),
	}
}

// GetTask implements warrenv1connect.TaskServiceHandler.
func (h *Handler) GetTask(_ context.Context, req *warrenv1.GetTaskRequest) (*warrenv1.GetTaskResponse, error) {
	s := h.Store.Snapshot()
	task, err := requests.FindTask(s, req.GetRef())
	if err != nil {
		return nil, err
	}
	return &warrenv1.GetTaskResponse{
		Entry: newTaskView(s).entry(task),
		Spec:  s.Revision(task.GetServiceId(), task.GetRevision()).GetTask(),
	}, nil
}
