package deploycmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ServiceRollback is the command `service rollback`.
type ServiceRollback struct {
	command.Planned
	command.LookOn
	To      *uint64 `aliases:"to-revision" help:"Number of the revision, as in the output of \"service history\". Default: the previous revision." placeholder:"REVISION"`
	Service string  `arg:"" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServiceRollback) Help() string {
	return "A revision is one version of the service's container settings. Warren replaces the tasks according to the service's " +
		"--rollback-* settings. Tasks that still run the earlier revision keep running. The new tasks run exactly the image of that " +
		"revision, even if its tag now points to another image.\n\n" +
		"Example:\n\n    warrenctl service rollback web --to 3"
}

// Run runs the command.
func (c *ServiceRollback) Run(ctx context.Context, s *command.Session) error {
	to := uint64(0)
	if c.To != nil {
		if to = *c.To; to == 0 {
			return failure.Usagef("--to: revisions start at 1: see `warrenctl service history %s`; without --to, the service returns to the previous revision", c.Service)
		}
	}
	return rollBack(ctx, c.LookOn, s, c.Service, to)
}

// rollBack starts a rollback to a revision and shows its progress. 0 means the previous revision.
func rollBack(ctx context.Context, l command.LookOn, s *command.Session, ref string, to uint64) error {
	res, err := s.Services.RollBackService(ctx, &warrenv1.RollBackServiceRequest{Ref: ref, Revision: to})
	if err != nil {
		return err
	}
	s.Warn(res.GetWarnings()...)
	svc := res.GetService()
	if !l.Quiet {
		s.Err.Printf("%s rolls back to revision %d.", svc.GetSpec().GetName(), svc.GetRevision())
	}
	if err := s.Print(svc.GetSpec().GetName()); err != nil {
		return err
	}
	return l.Follow(ctx, s, []progress.Target{command.RollingTarget(svc)})
}

// ServiceHistory is the command `service history`.
type ServiceHistory struct {
	output.ListFlags `set:"columns={{.Revision}}: {{.Image}}"`
	Changes          bool   `help:"List the latest updates and rollbacks, with their causes and results, instead of the revisions."`
	Service          string `arg:"" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServiceHistory) Help() string {
	return "On a terminal, a second table lists the latest updates and rollbacks. " +
		"Without --to, `service rollback` skips revisions that failed or were aborted.\n\nExample:\n\n    warrenctl service history web"
}

// Run runs the command.
func (c *ServiceHistory) Run(ctx context.Context, s *command.Session) error {
	entry, err := s.Service(ctx, c.Service)
	if err != nil {
		return err
	}
	changes := view.ServiceChanges(entry.GetService().GetChanges(), s.Now())
	if c.Changes {
		if len(changes.Rows) == 0 {
			s.Warn("the cluster records changes only after its upgrade is complete: see `warrenctl help upgrades`")
		}
		return c.List(s.Out, changes)
	}
	entries, err := revisionsOf(ctx, s, c.Service)
	if err != nil {
		return err
	}
	if err := c.List(s.Out, view.Revisions(entries, s.Now())); err != nil {
		return err
	}
	if !s.Out.Terminal || !c.IsTable() || len(changes.Rows) == 0 { // scripts expect one row for each revision
		return nil
	}
	s.Out.Printf("")
	return c.List(s.Out, changes)
}

func revisionsOf(ctx context.Context, s *command.Session, ref string) ([]*warrenv1.RevisionEntry, error) {
	res, err := s.Services.ListRevisions(ctx, &warrenv1.ListRevisionsRequest{Ref: ref})
	if err != nil {
		return nil, err
	}
	return res.GetRevisions(), nil
}

// ServiceDiff is the command `service diff`.
type ServiceDiff struct {
	Output  string  `short:"o" enum:"diff,json,yaml" default:"diff" help:"Output format: diff, json or yaml. json and yaml list each changed field." placeholder:"FORM"`
	Service string  `arg:"" complete:"service" help:"Name, id or the first characters of an id."`
	From    *uint64 `arg:"" optional:"" name:"from" help:"Revision to compare. Default: the previous one."`
	To      *uint64 `arg:"" optional:"" name:"to" help:"Revision to compare with the first one. Default: the current one."`
}

// Help returns the text below the usage line.
func (ServiceDiff) Help() string {
	return "Shows the differences between the container settings of two revisions, as a unified diff of YAML.\n\n" +
		"Example:\n\n    warrenctl service diff web 3 5"
}

// Run runs the command.
func (c *ServiceDiff) Run(ctx context.Context, s *command.Session) error {
	entry, err := s.Service(ctx, c.Service)
	if err != nil {
		return err
	}
	svc := entry.GetService()
	kept, err := revisionsOf(ctx, s, svc.GetMeta().GetId())
	if err != nil {
		return err
	}
	for _, given := range []*uint64{c.From, c.To} {
		if given != nil && *given == 0 {
			return failure.Usagef("revisions start at 1: see `warrenctl service history %s`", svc.GetSpec().GetName())
		}
	}
	from, to := svc.GetPreviousRevision(), svc.GetRevision()
	if c.To != nil {
		to = *c.To
	}
	if c.From != nil {
		from = *c.From
	}
	if from == 0 {
		return fmt.Errorf("service %s has no revision before %d to compare with", svc.GetSpec().GetName(), svc.GetRevision())
	}
	template := func(number uint64) (*warrenv1.TaskSpec, error) {
		for _, e := range kept {
			if e.GetRevision().GetNumber() == number {
				return e.GetRevision().GetTask(), nil
			}
		}
		return nil, fmt.Errorf("revision %d of service %s is not kept: see `warrenctl service history %s`", number, svc.GetSpec().GetName(), svc.GetSpec().GetName())
	}
	before, err := template(from)
	if err != nil {
		return err
	}
	after, err := template(to)
	if err != nil {
		return err
	}
	if c.Output != "diff" {
		changes, err := view.Changes(before, after)
		if err != nil {
			return err
		}
		return output.Value(s.Out, c.Output, view.RevisionDiff{Service: svc.GetSpec().GetName(), From: from, To: to, Changes: changes})
	}
	name := func(number uint64) string { return fmt.Sprintf("%s revision %d", svc.GetSpec().GetName(), number) }
	files := takeFiles(ctx, s, svc.GetSpec().GetLabels()[specs.StackLabel], before, after)
	diff, err := view.Diff(s.Out, name(from), name(to), before, after)
	if err != nil {
		return err
	}
	diff += view.DiffLines(s.Out, "", files)
	if diff == "" {
		s.Err.Printf("Revisions %d and %d are equal.", from, to)
	}
	_, err = fmt.Fprint(s.Out, diff)
	return err
}

// ServicePause is the command `service pause`.
type ServicePause struct {
	command.Planned
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServicePause) Help() string {
	return "Warren finishes the replacements that it has begun, and starts no others. If no rollout is in progress, the next rollout " +
		"will be paused. `warrenctl service resume` continues the rollout."
}

// Run runs the command.
func (c *ServicePause) Run(ctx context.Context, s *command.Session) error {
	return command.ForEach(c.Services, func(ref string) error {
		res, err := s.Services.PauseRollout(ctx, &warrenv1.PauseRolloutRequest{Ref: ref})
		if err != nil {
			return err
		}
		svc := res.GetService()
		if !underWay(svc) {
			s.Err.Printf("%s has no rollout in progress. The next rollout waits for `warrenctl service resume %s`.", svc.GetSpec().GetName(), svc.GetSpec().GetName())
		}
		return s.Print(svc.GetSpec().GetName())
	})
}

// underWay reports whether a service's tasks are being replaced, or will be after a requested
// rollout starts.
func underWay(svc *warrenv1.Service) bool {
	r := svc.GetRollout()
	switch {
	case r == nil:
		return false
	case r.GetTo() != svc.GetRevision(): // the rollout was requested but has not started
		return true
	}
	switch r.GetState() {
	case warrenv1.RolloutState_ROLLOUT_STATE_RUNNING, warrenv1.RolloutState_ROLLOUT_STATE_PAUSED, warrenv1.RolloutState_ROLLOUT_STATE_WAITING:
		return true
	default:
		return false
	}
}

// ServiceResume is the command `service resume`.
type ServiceResume struct {
	command.Planned
	overrideFlags
	command.LookOn
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServiceResume) Help() string {
	return "If failed tasks have paused the rollout, it continues, and its count of failures is reset to zero.\n\n" +
		"Example:\n\n    warrenctl service resume web"
}

// Run runs the command.
func (c *ServiceResume) Run(ctx context.Context, s *command.Session) error {
	return order(ctx, c.LookOn, s, c.Services, func(ref string) (*warrenv1.Service, error) {
		res, err := s.Services.ResumeRollout(ctx, &warrenv1.ResumeRolloutRequest{Ref: ref, Overrides: c.overrides()})
		if err != nil {
			return nil, err
		}
		return res.GetService(), nil
	})
}

// ServicePromote is the command `service promote`.
type ServicePromote struct {
	command.Planned
	command.LookOn
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServicePromote) Help() string { return "Example:\n\n    warrenctl service promote web" }

// Run runs the command.
func (c *ServicePromote) Run(ctx context.Context, s *command.Session) error {
	return order(ctx, c.LookOn, s, c.Services, func(ref string) (*warrenv1.Service, error) {
		res, err := s.Services.PromoteRollout(ctx, &warrenv1.PromoteRolloutRequest{Ref: ref})
		if err != nil {
			return nil, err
		}
		return res.GetService(), nil
	})
}

// order sends the same request for several services and then shows the progress of their rollouts.
// The function `give` sends the request for one service: to resume, promote or abandon its rollout.
func order(ctx context.Context, l command.LookOn, s *command.Session, refs []string, give func(ref string) (*warrenv1.Service, error)) error {
	targets, failed := command.Collect(refs, func(ref string) (progress.Target, error) {
		svc, err := give(ref)
		if err != nil {
			return progress.Target{}, err
		}
		t := command.TargetOf(svc)
		if underWay(svc) {
			t = command.RollingTarget(svc)
		}
		return t, s.Print(t.Name)
	})
	return errors.Join(failed, l.Follow(ctx, s, targets))
}

// ServiceAbort is the command `service abort`.
type ServiceAbort struct {
	command.Planned
	command.LookOn
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServiceAbort) Help() string {
	return "Returns the service to the revision that it had before the rollout. This also works if the rollout is paused, or waits for " +
		"`service promote`. To undo a completed rollout, use `warrenctl service rollback`.\n\n" +
		"Example:\n\n    warrenctl service abort web"
}

// Run runs the command.
func (c *ServiceAbort) Run(ctx context.Context, s *command.Session) error {
	return order(ctx, c.LookOn, s, c.Services, func(ref string) (*warrenv1.Service, error) {
		entry, err := s.Service(ctx, ref)
		if err != nil {
			return nil, err
		}
		svc := entry.GetService()
		name, r := svc.GetSpec().GetName(), svc.GetRollout()
		begun := r.GetTo() == svc.GetRevision()
		switch {
		case !underWay(svc):
			return nil, fmt.Errorf("service %s has no rollout in progress; `warrenctl service rollback %s` returns to the previous revision", name, name)
		case begun && r.GetRollback():
			return nil, fmt.Errorf("service %s already rolls back to revision %d; `warrenctl service rollback %s --to %d` returns to the other revision", name, r.GetTo(), name, r.GetFrom())
		}
		to := uint64(0) // if the rollout has not started: the previous revision
		if begun {
			to = r.GetFrom()
		}
		res, err := s.Services.RollBackService(ctx, &warrenv1.RollBackServiceRequest{Ref: svc.GetMeta().GetId(), Revision: to})
		if err != nil {
			return nil, err
		}
		s.Warn(res.GetWarnings()...)
		if !c.Quiet {
			s.Err.Printf("%s rolls back to revision %d.", name, res.GetService().GetRevision())
		}
		return res.GetService(), nil
	})
}

// ServiceRebalance is the command `service rebalance`.
type ServiceRebalance struct {
	command.Planned
	command.LookOn
	Output   string   `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml." placeholder:"FORM"`
	Services []string `arg:"" name:"service" complete:"service" help:"Name, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (ServiceRebalance) Help() string {
	return "Moves as few tasks as possible. With the update order start-first, each task runs until its replacement receives " +
		"connections. In new clusters, Warren also rebalances most services automatically: see --rebalance of `cluster update`.\n\n" +
		"Example:\n\n    warrenctl service rebalance web"
}

// Run runs the command.
func (c *ServiceRebalance) Run(ctx context.Context, s *command.Session) error {
	ordered := []rebalanced{}
	targets, failed := command.Collect(c.Services, func(ref string) (progress.Target, error) {
		res, err := s.Services.RebalanceService(ctx, &warrenv1.RebalanceServiceRequest{Ref: ref})
		if err != nil {
			return progress.Target{}, err
		}
		t := command.TargetOf(res.GetService())
		t.Moving = true
		ordered = append(ordered, rebalanced{t.Name, t.ID, res.GetMoving()})
		if c.Output != "text" {
			return t, nil
		}
		said := t.Name + ": nothing to move"
		if n := res.GetMoving(); n == 1 {
			said = t.Name + ": moving 1 task"
		} else if n > 1 {
			said = fmt.Sprintf("%s: moving %d tasks", t.Name, n)
		}
		return t, s.Print(said)
	})
	if c.Output != "text" {
		failed = errors.Join(failed, output.Value(s.Out, c.Output, ordered))
	}
	return errors.Join(failed, c.Follow(ctx, s, targets))
}

// rebalanced is the result of `service rebalance` for one service, as JSON and YAML show it.
type rebalanced struct {
	Service string `json:"service"`
	ID      string `json:"id"`
	Moving  uint32 `json:"moving"`
}
