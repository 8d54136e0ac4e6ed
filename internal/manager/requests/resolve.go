package requests

import (
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxCandidates limits how many objects the error for an ambiguous reference lists.
const maxCandidates = 5

// FindService returns the service whose name or id is ref, or whose id starts with ref.
func FindService(s state.Snapshot, ref string) (*warrenv1.Service, error) {
	if service := s.ServiceByName(ref); service != nil {
		return service, nil
	}
	if service := s.Service(ref); service != nil {
		return service, nil
	}
	return exactlyOne(byPrefix(ref, s.ServicesByIDPrefix), ambiguity{
		kind: "service", ref: ref, list: "warrenctl service ls",
	}, func(service *warrenv1.Service) string {
		return fmt.Sprintf("%s (%s)", service.GetMeta().GetId(), service.GetSpec().GetName())
	})
}

// FindNode returns the node whose id or hostname is ref, or whose id starts with ref. If several
// nodes have this hostname, FindNode ignores those that are gone (see isGone).
func FindNode(s state.Snapshot, ref string) (*warrenv1.Node, error) {
	return resolveNode(s, ref, func(gone bool) bool { return !gone })
}

// FindNodeToRemove is like FindNode, but if several nodes have this hostname, it returns the one
// that is gone (see isGone).
func FindNodeToRemove(s state.Snapshot, ref string) (*warrenv1.Node, error) {
	return resolveNode(s, ref, func(gone bool) bool { return gone })
}

// resolveNode returns the node whose id or hostname is ref, or whose id starts with ref. If several
// nodes have this hostname, it chooses among those for which the function `prefer` returns true. If
// `prefer` returns true for none of them, it chooses among all of them. The argument of `prefer`
// says whether the node is gone (see isGone).
func resolveNode(s state.Snapshot, ref string, prefer func(gone bool) bool) (*warrenv1.Node, error) {
	if node := s.Node(ref); node != nil {
		return node, nil
	}
	label := func(node *warrenv1.Node) string {
		return fmt.Sprintf("%s (%s, %s, %s)", node.GetMeta().GetId(), node.GetFacts().GetHostname(), node.GetStatus().GetAddr(), texts.Enum(node.GetStatus().GetState()))
	}
	said := ambiguity{kind: "node", ref: ref, list: "warrenctl node ls"}
	if named := slices.Collect(s.NodesByHostname(ref)); len(named) > 0 {
		preferred := slices.DeleteFunc(slices.Clone(named), func(n *warrenv1.Node) bool { return !prefer(isGone(n, named)) })
		if len(preferred) == 0 {
			preferred = named
		}
		return exactlyOne(preferred, said, label)
	}
	return exactlyOne(byPrefix(ref, s.NodesByIDPrefix), said, label)
}

// isGone reports whether a node is down, or whether its machine now belongs to another node. The
// second case happens when a machine is installed again: it joins the cluster as another node, and
// the old node may not be marked as down yet. A machine has only one agent. Therefore the old node
// is gone if another node with the same hostname and address is ready.
func isGone(n *warrenv1.Node, named []*warrenv1.Node) bool {
	switch n.GetStatus().GetState() {
	case warrenv1.NodeState_NODE_STATE_DOWN:
		return true
	case warrenv1.NodeState_NODE_STATE_READY:
		return false
	}
	return slices.ContainsFunc(named, func(other *warrenv1.Node) bool {
		return other.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY && other.GetStatus().GetAddr() == n.GetStatus().GetAddr()
	})
}

// FindTask returns the task whose id is ref or starts with ref. The argument ref can also be
// SERVICE.SLOT, or SERVICE.NODE for a global service. FindTask then returns the newest live task of
// the slot, or the newest task if none is live.
func FindTask(s state.Snapshot, ref string) (*warrenv1.Task, error) {
	if task := s.Task(ref); task != nil {
		return task, nil
	}
	if name, slot, ok := strings.Cut(ref, "."); ok {
		if service := s.ServiceByName(name); service != nil {
			return newestOf(s, service, slot)
		}
	}
	return exactlyOne(byPrefix(ref, s.TasksByIDPrefix), ambiguity{
		kind: "task", ref: ref, list: "warrenctl task ls",
	}, func(task *warrenv1.Task) string {
		return fmt.Sprintf("%s (%s)", task.GetMeta().GetId(), TaskName(s, task))
	})
}

// FindServiceOrTask returns the service whose name is ref, and no task, or otherwise the task that ref
// means (see FindTask) with its service. Commands that run in a task accept both.
func FindServiceOrTask(s state.Snapshot, ref string) (*warrenv1.Service, *warrenv1.Task, error) {
	if service := s.ServiceByName(ref); service != nil {
		return service, nil, nil
	}
	task, err := FindTask(s, ref)
	if err != nil {
		return nil, nil, err
	}
	return s.Service(task.GetServiceId()), task, nil
}

// newestOf returns the newest live task of a slot, or the newest task if none is live. Live tasks
// take precedence because a cancelled replacement is newer than the task that still runs. The
// argument `slot` is the part of the task's name after the dot.
func newestOf(s state.Snapshot, service *warrenv1.Service, slot string) (*warrenv1.Task, error) {
	name := service.GetSpec().GetName()
	var tasks iter.Seq[*warrenv1.Task]
	if specs.IsGlobal(service.GetSpec()) {
		node, err := FindNode(s, slot)
		if err != nil {
			return nil, err
		}
		tasks = func(yield func(*warrenv1.Task) bool) {
			for t := range s.TasksBySlot(service.GetMeta().GetId(), 0) {
				if t.GetNodeId() == node.GetMeta().GetId() && !yield(t) {
					return
				}
			}
		}
	} else {
		number, err := strconv.ParseUint(slot, 10, 32)
		if err != nil || number == 0 {
			return nil, refusal.Errorf(refusal.Mistake, "no task %s.%s: the slots of %s are numbers from 1: list them with `warrenctl service ps %s`", name, slot, name, name)
		}
		tasks = s.TasksBySlot(service.GetMeta().GetId(), uint32(number))
	}
	var newest *warrenv1.Task
	for t := range tasks {
		if newest == nil || isLive(t) && !isLive(newest) || isLive(t) == isLive(newest) && CompareAge(newest, t) < 0 {
			newest = t
		}
	}
	if newest == nil {
		return nil, refusal.Errorf(refusal.Missing, "service %s has no task %s.%s: list its tasks with `warrenctl service ps %s`", name, name, slot, name)
	}
	return newest, nil
}

func isLive(t *warrenv1.Task) bool { return !lifecycle.Ended(t.GetStatus().GetState()) }

// byPrefix returns objects whose ids start with ref, or nil if ref cannot be the start of an id.
func byPrefix[T state.Object](ref string, search func(string) iter.Seq[T]) []T {
	if !id.IsPrefix(ref) {
		return nil
	}
	return firstFew(search(ref))
}

// firstFew returns at most maxCandidates+1 objects: one more than an error message lists, to show
// that there are more.
func firstFew[T state.Object](objects iter.Seq[T]) []T {
	var found []T
	for o := range objects {
		if found = append(found, o); len(found) > maxCandidates {
			break
		}
	}
	return found
}

// ambiguity contains the texts for the error that a user receives if a reference does not name
// exactly one object.
type ambiguity struct {
	kind, ref string
	list      string // the command that lists these objects
}

// exactlyOne returns the object in `found` if there is exactly one. Otherwise it returns an error
// for users. If there are several objects, the error lists them with the texts that the function
// `label` returns.
func exactlyOne[T state.Object](found []T, a ambiguity, label func(T) string) (none T, err error) {
	switch len(found) {
	case 0:
		return none, refusal.Errorf(refusal.Missing, "no %s has the name or id %q: list them with `%s`", a.kind, a.ref, a.list)
	case 1:
		return found[0], nil
	}
	var labels []string
	for o := range slices.Values(found[:min(len(found), maxCandidates)]) {
		labels = append(labels, label(o))
	}
	if len(found) > maxCandidates {
		labels = append(labels, "…")
	}
	return none, refusal.Errorf(refusal.Mistake, "%s %q is ambiguous, it could be %s: write more characters of the id", a.kind, a.ref, strings.Join(labels, ", "))
}
