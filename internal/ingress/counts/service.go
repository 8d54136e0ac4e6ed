package counts

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// How long a change of the counts waits for further changes before it is reported. At 50 requests a
// second, a failing revision fails about one more request in failureDelay.
const (
	failureDelay = 25 * time.Millisecond
	usualDelay   = 500 * time.Millisecond
)

// maxRetired limits the revisions without tasks whose history is kept. A rollout that interrupts
// another one is compared with a revision whose tasks may be gone.
const maxRetired = 4

// Service counts the requests of one service. It is safe for concurrent use.
type Service struct {
	id      string
	process uint64
	changed func(s *Service, delay time.Duration)

	mu        sync.Mutex
	tasks     map[string]*Task // by id
	histories map[uint64]*history
	compared  *warrenv1.ComparedRollout // nil outside rollouts
	periods   map[uint32]*period        // by share
	current   *period                   // nil while the new revision receives no requests
	// announced is the shortest delay with which `changed` was called since the last report, or 0.
	announced time.Duration
}

// period is a warrenv1.RequestPeriod.
type period struct {
	compared *warrenv1.ComparedRollout
	new, old tally
}

// NewService returns the counts of a service without tasks. It calls `changed` if Report must be
// called after a delay, which happens only during rollouts. That function must not block or call
// the service.
func NewService(id string, changed func(s *Service, delay time.Duration)) *Service {
	return &Service{id: id, process: rand.Uint64(), changed: changed, histories: map[uint64]*history{}}
}

// Update applies the tasks and the rollout of the service.
func (s *Service) Update(web *warrenv1.WebService) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !proto.Equal(s.compared, web.GetCompared()) {
		s.compared, s.periods = web.GetCompared(), map[uint32]*period{}
	}
	s.setTasks(web)
	s.current = nil
	if share := shareOf(web); share > 0 {
		if s.periods[share] == nil {
			s.periods[share] = &period{compared: s.compared}
		}
		s.current = s.periods[share]
	}
	if len(s.periods) > 0 {
		s.announce(failureDelay) // the update may come from an agent that has restarted
	}
}

// setTasks replaces the tasks, and deletes the oldest histories that no task uses.
func (s *Service) setTasks(web *warrenv1.WebService) {
	tasks, used := map[string]*Task{}, map[uint64]bool{s.compared.GetFrom(): true}
	for _, g := range web.GetGroups() {
		for _, w := range g.GetTasks() {
			revision := w.GetRevision()
			if s.histories[revision] == nil {
				s.histories[revision] = &history{}
			}
			t := s.tasks[w.GetTaskId()]
			if t == nil || t.revision != revision {
				t = &Task{service: s, revision: revision, history: s.histories[revision]}
			}
			tasks[w.GetTaskId()], used[revision] = t, true
		}
	}
	s.tasks = tasks
	retired := slices.DeleteFunc(slices.Collect(maps.Keys(s.histories)), func(revision uint64) bool { return used[revision] })
	slices.SortFunc(retired, func(a, b uint64) int { return s.histories[b].began.Compare(s.histories[a].began) })
	for _, revision := range retired[min(len(retired), maxRetired):] {
		delete(s.histories, revision)
	}
}

// shareOf returns which percentage of the requests for the two compared revisions the new revision
// receives. It returns 0 or 100 only if one of them receives none.
func shareOf(web *warrenv1.WebService) uint32 {
	if web.GetCompared() == nil {
		return 0
	}
	weights := map[uint64]float64{}
	for _, g := range web.GetGroups() {
		for _, t := range g.GetTasks() {
			weights[t.GetRevision()] += float64(g.GetWeight()) / float64(len(g.GetTasks()))
		}
	}
	switch to, from := weights[web.GetCompared().GetTo()], weights[web.GetCompared().GetFrom()]; {
	case to == 0:
		return 0
	case from == 0:
		return 100
	default:
		return min(max(uint32(math.Round(100*to/(to+from))), 1), 99)
	}
}

// Task returns the task with an id from the last update, or nil.
func (s *Service) Task(id string) *Task {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tasks[id]
}

// announce asks for a report, unless one is due already. The caller holds s.mu.
func (s *Service) announce(delay time.Duration) {
	if s.announced == 0 || delay < s.announced {
		s.announced = delay
		s.changed(s, delay)
	}
}

// Report returns all counts of the current rollout, or nil if there are none.
func (s *Service) Report() *warrenv1.RequestCounts {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.announced = 0
	if len(s.periods) == 0 {
		return nil
	}
	m := &warrenv1.RequestCounts{ServiceId: s.id, Rollout: s.compared, Process: s.process}
	for _, share := range slices.Sorted(maps.Keys(s.periods)) {
		p := s.periods[share]
		m.Periods = append(m.Periods, &warrenv1.RequestPeriod{Share: share, New: p.new.message(), Old: p.old.message()})
	}
	if h := s.histories[s.compared.GetFrom()]; h != nil {
		m.Earlier, m.Latest = h.messages()
	}
	return m
}
