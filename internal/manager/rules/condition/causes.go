package condition

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// rank is the position of a cause in the list of causes, which begins with the most likely root
// cause. A consequence comes after its cause. For example, if a rollout is paused because a program
// crashes, the crash comes first.
type rank int

const (
	intended        rank = iota // a user ordered it, or it is already solved
	imagePull                   // the image cannot be pulled
	outOfMemory                 // the program uses more memory than its limit
	startFailure                // the node cannot start the program
	programExit                 // the program ends
	unhealthy                   // the program fails its health check
	notListening                // the program does not listen on its ports
	nodeDown                    // the node is down
	nodeUnconnected             // the node is connected to no manager
	noNodeFits                  // no node fits
	otherService                // the service waits for another one
	rolloutHeld                 // the rollout is paused, or waits to be promoted
	surroundings                // problems with ports and addresses of the service
	inProgress                  // nothing is wrong: the work is still in progress
	recovered                   // the program has failed a moment ago, and works again
	rolledBack                  // an update has failed, and its rollback is complete
	pastFailure                 // why this update has failed
	completed                   // nothing is wrong: the program has ended, as its policy allows
)

// cause is a problem of one task, or the same problem of several tasks.
type cause struct {
	rank rank
	// state is the condition of a node, a volume or a manager with this cause. Unspecified: it still
	// works. The condition of a service depends on all its slots.
	state warrenv1.ConditionState
	// starting is set if every task has this cause for a while after its start.
	starting bool
	// key is the same for tasks with the same cause. Their messages may differ, because each
	// message quotes the output of its own task.
	key     string
	message string
	remedy  string
	// objects are the names of the tasks or nodes with this cause, each name once. It is empty if
	// the cause concerns the explained object itself.
	objects []string
	named   map[string]bool // the names in objects, if there are several
	noun    string          // what the objects are: task or node
	at      int64           // when it started, in nanoseconds; equal causes use the latest message
}

// maxObjects limits how many objects a cause names.
const maxObjects = 10

// causes contains each cause once, with all of its objects.
type causes []cause

// add adds a cause to the list. If the list already contains a cause with the same rank and key,
// add combines the two: the result has the objects of both, and the message and remedy of the newer
// one.
func (all *causes) add(c cause) {
	for i := range *all {
		if other := &(*all)[i]; other.rank == c.rank && other.key == c.key && len(c.objects) > 0 {
			if c.at > other.at {
				other.message, other.remedy, other.at = c.message, c.remedy, c.at
			}
			other.addObjects(c.objects)
			return
		}
	}
	*all = append(*all, c)
}

// addObjects adds the names of more tasks or nodes with the same cause. Several tasks can have the
// same name, because they have followed each other in one slot.
func (c *cause) addObjects(names []string) {
	if c.named == nil {
		c.named = map[string]bool{}
		for _, name := range c.objects {
			c.named[name] = true
		}
	}
	for _, name := range names {
		if !c.named[name] {
			c.named[name] = true
			c.objects = append(c.objects, name)
		}
	}
}

// list returns the causes in the format for users, the most likely cause first. Equally likely
// causes are ordered by their number of objects, the highest first.
func (all causes) list() []*warrenv1.Cause {
	slices.SortStableFunc(all, func(a, b cause) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(len(b.objects), len(a.objects)), cmp.Compare(b.at, a.at))
	})
	listed := make([]*warrenv1.Cause, 0, len(all))
	for _, c := range all {
		message := c.message
		switch n := len(c.objects); {
		case n == 1:
			message = c.objects[0] + ": " + message
		case n > 1:
			message = subject(texts.Plural(n, c.noun), message) + message
		}
		listed = append(listed, &warrenv1.Cause{
			Message: texts.ShortDigests(message), Remedy: shortDigestsInText(c.remedy),
			Objects: c.objects[:min(len(c.objects), maxObjects)], Count: uint32(len(c.objects)),
		})
	}
	return listed
}

// subject returns the words before the message of a cause that several objects have, such as "2 tasks".
// The message is written for one object, so it may begin with a verb in the singular.
func subject(objects, message string) string {
	switch first, _, _ := strings.Cut(message, " "); strings.TrimSuffix(first, ",") {
	case "is", "was", "has", "waits", "stays", "runs", "uses", "must", "became":
		return "each of " + objects + " "
	case "its":
		return "each of " + objects + ": "
	}
	return objects + ": "
}

// listFor is like list, but considers that the service may belong to a stack: the next deploy of the
// stack undoes changes of the service that are not in the Compose file.
func (all causes) listFor(service *warrenv1.Service) []*warrenv1.Cause {
	listed := all.list()
	if service.GetSpec().GetLabels()[specs.StackLabel] == "" {
		return listed
	}
	for _, c := range listed {
		updates := strings.Count(c.GetRemedy(), "`warrenctl service update ")
		for _, flag := range []string{" --force`", " --no-deps`", " --ignore-unavailable`"} { // they change nothing that a file contains
			updates -= strings.Count(c.GetRemedy(), flag)
		}
		if updates > 0 {
			c.Remedy += "; then also change the Compose file, or the next deploy of the stack undoes it"
		}
	}
	return listed
}
