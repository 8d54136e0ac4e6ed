package imagecopies

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/loops/scheduler"
	"github.com/cuemby/warren/internal/manager/rules/placement"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// maxPlacements limits for how many tasks of a service one forecast asks the scheduler. Each
	// question can cost a look at every node.
	maxPlacements = 100
	// maxGuesses limits how many nodes get an image for each node that needs it. In a busy cluster, the
	// best node for a waiting task changes all the time.
	maxGuesses = 3
)

// Forecast finds the images of tasks that wait: for another service, or for their turn in a rollout or
// a drain. The zero value is ready for use.
type Forecast struct {
	guessed map[revisionKey]map[string]bool // the nodes of earlier forecasts
}

type revisionKey struct {
	service  string
	revision uint64
}

// Upcoming returns the images of waiting tasks, by the nodes on which the tasks will probably run. Each list
// is in the order in which the images are needed. It ends with the images that a takeover of a mirrored
// volume would need.
func (f *Forecast) Upcoming(s state.Snapshot, now time.Time) map[string][]string {
	images, guessed := map[string][]string{}, map[revisionKey]map[string]bool{}
	add := func(node string, revision *warrenv1.Revision) {
		for _, image := range specs.RevisionImages(revision) {
			if !slices.Contains(images[node], image) {
				images[node] = append(images[node], image)
			}
		}
	}
	next := nextNodes(s, now)
	for _, key := range inOrderOfNeed(s, slices.Collect(maps.Keys(next))) {
		guessed[key] = f.guessed[key]
		if guessed[key] == nil {
			guessed[key] = map[string]bool{}
		}
		for node := range next[key] {
			if guessed[key][node] || len(guessed[key]) < maxGuesses*len(next[key]) {
				guessed[key][node] = true
				add(node, s.Revision(key.service, key.revision))
			}
		}
	}
	f.guessed = guessed
	standby := standbyNodes(s)
	for _, id := range slices.Sorted(maps.Keys(standby)) {
		service := s.Service(id)
		for _, node := range standby[id] {
			if placement.Admits(service.GetSpec().GetPlacement(), s.Node(node)) {
				add(node, s.Revision(id, service.GetRevision()))
			}
		}
	}
	return images
}

// inOrderOfNeed sorts the revisions of waiting tasks. A service comes after the waiting services on which
// it depends. Among equals, the service for which more others wait comes first.
func inOrderOfNeed(s state.Snapshot, keys []revisionKey) []revisionKey {
	waiting := map[string]bool{}
	for _, key := range keys {
		waiting[key.service] = true
	}
	before, after := map[string]int{}, map[string]int{} // the numbers of such services, by service id
	for id := range waiting {
		for _, p := range specs.Prerequisites(s.Service(id), s.ServiceByName) {
			if other := p.Service.GetMeta().GetId(); waiting[other] {
				before[id]++
				after[other]++
			}
		}
	}
	slices.SortFunc(keys, func(a, b revisionKey) int {
		return cmp.Or(before[a.service]-before[b.service], after[b.service]-after[a.service],
			cmp.Compare(a.service, b.service), cmp.Compare(a.revision, b.revision))
	})
	return keys
}

// nextNodes returns the nodes on which waiting tasks will probably run, by the revision of the tasks.
func nextNodes(s state.Snapshot, now time.Time) map[revisionKey]map[string]bool {
	found := map[revisionKey]map[string]bool{}
	var trial *scheduler.Trial // costs a look at every task, and most states need none
	draining := drainingServices(s)
	for service := range s.Services() {
		id := service.GetMeta().GetId()
		state := service.GetRollout().GetState()
		rolling := state == warrenv1.RolloutState_ROLLOUT_STATE_RUNNING || state == warrenv1.RolloutState_ROLLOUT_STATE_WAITING
		if service.GetRemoving() || !rolling && !draining[id] && !specs.AwaitsDependencies(service) {
			continue
		}
		rules, err := placement.Compile(service.GetSpec().GetPlacement())
		if err != nil {
			continue // such a service gets no tasks
		}
		placements := 0
		for _, p := range slot.Of(s, id) {
			if len(p.Live) != 1 {
				continue // a replacement exists, and prepares itself
			}
			t, home := p.Live[0], s.Node(p.Live[0].GetNodeId())
			key := revisionKey{id, t.GetRevision()}
			if rolling {
				key.revision = service.GetRevision()
			}
			node := t.GetNodeId()
			switch waits := slot.Unassigned(t) && specs.AwaitsDependencies(service); {
			case !waits && key.revision == t.GetRevision() && !drained(home):
				continue
			case home != nil && placement.Open(home) && rules.Admits(home): // see the scheduler's preferHome
			case p.Number == 0 || placements == maxPlacements:
				continue
			default:
				if trial == nil {
					trial = scheduler.NewTrial(s, now)
				}
				placements++
				if node, _ = trial.Place(service, key.revision, p.Key); node == "" {
					continue
				}
			}
			if found[key] == nil {
				found[key] = map[string]bool{}
			}
			found[key][node] = true
		}
	}
	return found
}

// drainingServices returns the ids of the services that must still leave a drained node.
func drainingServices(s state.Snapshot) map[string]bool {
	services := map[string]bool{}
	for n := range s.Nodes() {
		if !drained(n) {
			continue
		}
		for t := range s.TasksByNode(n.GetMeta().GetId()) {
			if lifecycle.Wanted(t) && !specs.IsJob(s.Service(t.GetServiceId()).GetSpec()) {
				services[t.GetServiceId()] = true
			}
		}
	}
	return services
}

func drained(n *warrenv1.Node) bool {
	return n.GetSpec().GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN
}

// Arriving returns the images of the services whose volumes are being moved to a node.
func Arriving(s state.Snapshot, node string) (images []string) {
	for target := range s.VolumeCopiesByNode(node) {
		if target.GetHold().GetOperation() != warrenv1.VolumeOperation_VOLUME_OPERATION_MOVE {
			continue
		}
		for source := range s.VolumeCopies(target.GetVolumeId()) {
			for _, name := range source.GetSlots() {
				name, _, _ = strings.Cut(name, ".")
				for t := range s.TasksByService(s.ServiceByName(name).GetMeta().GetId()) {
					if lifecycle.Wanted(t) {
						images = append(images, specs.RevisionImages(s.Revision(t.GetServiceId(), t.GetRevision()))...)
					}
				}
			}
		}
	}
	return images
}
