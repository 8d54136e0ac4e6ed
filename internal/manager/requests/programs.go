package requests

import (
	"iter"
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Programs yields the templates of all services and schedules, with names such as "service web". It
// leaves out the runs of schedules, which have the same templates as their schedules.
func Programs(s state.Snapshot) iter.Seq2[string, *warrenv1.TaskSpec] {
	return func(yield func(string, *warrenv1.TaskSpec) bool) {
		for p := range programs(s) {
			if !p.replaced && !yield(p.name, p.task) {
				return
			}
		}
	}
}

// program is what a service or a schedule runs.
type program struct {
	name    string // such as "service web"
	service string // the name that templates of mounts use
	stack   string
	task    *warrenv1.TaskSpec
	author  string // see AuthorOf
	// replaced is set if a rollout replaces the program by the next program of the same service.
	replaced  bool
	scheduled bool
}

// programs is like Programs, but while a rollout replaces a program, it also yields the old one.
func programs(s state.Snapshot) iter.Seq[program] {
	return func(yield func(program) bool) {
		for service := range s.ServicesFrom("") {
			if IsScheduled(service) {
				continue
			}
			spec, id := service.GetSpec(), service.GetMeta().GetId()
			p := program{
				name: "service " + spec.GetName(), service: spec.GetName(), stack: spec.GetLabels()[specs.StackLabel],
				task: spec.GetTask(), author: AuthorOf(s.Revision(id, service.GetRevision())),
			}
			if !yield(p) {
				return
			}
			if old := s.Revision(id, service.GetRollout().GetFrom()); old != nil && Underway(service.GetRollout()) {
				p.task, p.author, p.replaced = old.GetTask(), AuthorOf(old), true
				if !yield(p) {
					return
				}
			}
		}
		for schedule := range s.Schedules() {
			name, job := schedule.GetSpec().GetName(), schedule.GetSpec().GetJob()
			if job != nil && !yield(program{name: "schedule " + name, stack: job.GetLabels()[specs.StackLabel], task: job.GetTask(), author: AuthorOf(schedule), scheduled: true}) {
				return
			}
		}
	}
}

// receives reports whether the program receives the next value of a secret or config without a change
// of its service. The program then keeps the rights of its author.
func (p program) receives(id string) bool {
	return slices.ContainsFunc(p.task.GetContainer().GetSecrets(), func(u *warrenv1.SecretUse) bool {
		return SecretIDOf(u) == id && (p.scheduled || specs.FollowsSecret(u))
	})
}
