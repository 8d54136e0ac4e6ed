package view

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Image returns an image without its digest if it has a tag.
func Image(image string) string {
	tagged, _, pinned := strings.Cut(image, "@")
	if pinned && strings.Contains(tagged[strings.LastIndexByte(tagged, '/')+1:], ":") {
		return tagged
	}
	return image
}

// Revisions returns the table of `service history`.
func Revisions(entries []*warrenv1.RevisionEntry, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "REVISION", Key: "Revision"}, {Title: "IMAGE", Key: "Image", Elastic: true}, {Title: "CREATED", Key: "Created"},
		{Title: "BY", Key: "By"}, {Title: "TASKS", Key: "Tasks"}, {Title: "OUTCOME", Key: "Outcome", Elastic: true},
		{Title: "DIGEST", Key: "Digest", Wide: true},
	}}
	for _, e := range entries {
		r := e.GetRevision()
		outcome := outcomeOf(r)
		if e.GetCurrent() {
			outcome.Text = strings.TrimSuffix("current, "+strings.TrimPrefix(outcome.Text, "complete"), ", ")
			outcome.Colour = cmp.Or(outcome.Colour, output.Good)
		}
		number := strconv.FormatUint(r.GetNumber(), 10)
		t.Rows = append(t.Rows, output.Row{
			ID: r.GetMeta().GetId(), Name: number, Object: e,
			Cells: []output.Cell{
				cell(number), cell(Image(r.GetTask().GetContainer().GetImage())), cell(Ago(r.GetMeta().GetCreatedAt(), now)),
				cell(r.GetWrittenBy()), {Text: strconv.FormatUint(uint64(e.GetRunning()), 10)}, outcome,
				id(cmp.Or(r.GetImageDigest(), digestIn(r.GetTask().GetContainer().GetImage()))),
			},
		})
	}
	return t
}

// outcomeOf returns the result of the latest rollout to a revision.
func outcomeOf(r *warrenv1.Revision) output.Cell {
	switch o := r.GetOutcome(); {
	case r.GetFailure() != "":
		return output.Cell{Text: "failed: " + r.GetFailure(), Colour: output.Bad}
	case o.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_ABANDONED:
		return output.Cell{Text: cmp.Or(o.GetMessage(), "abandoned"), Colour: output.Warning}
	case o.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE:
		return output.Cell{Text: "complete"}
	}
	return output.Cell{}
}

func digestIn(image string) string {
	_, digest, _ := strings.Cut(image, "@")
	return digest
}

// Plan returns the table of a dry run for the service with this name.
func Plan(name string, p *warrenv1.ServicePlan) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "TASK", Key: "Task"}, {Title: "ID", Key: "ID"}, {Title: "NODE", Key: "Node"}, {Title: "ACTION", Key: "Action"},
		{Title: "NEW NODE", Key: "NewNode"}, {Title: "PROBLEM", Key: "Problem", Elastic: true},
	}}
	for _, one := range p.GetTasks() {
		task := &warrenv1.Task{ServiceName: name, Slot: one.GetSlot(), NodeId: cmp.Or(one.GetNodeId(), one.GetNewNodeId())}
		called := TaskName(task, cmp.Or(one.GetNodeHostname(), one.GetNewNodeHostname()))
		node := ""
		if one.GetTaskId() != "" { // a slot of a global service names its node even without a task
			node = cmp.Or(one.GetNodeHostname(), one.GetNodeId())
		}
		t.Rows = append(t.Rows, output.Row{
			ID: one.GetTaskId(), Name: called, Object: one,
			Cells: []output.Cell{
				cell(called), id(one.GetTaskId()), cell(node),
				{Text: Planned(one.GetAction()), Colour: planColour(one.GetAction())},
				cell(cmp.Or(one.GetNewNodeHostname(), one.GetNewNodeId())), {Text: one.GetProblem(), Colour: output.Bad},
			},
		})
	}
	return t
}

// Planned returns in a word what an update would do with a task.
func Planned(a warrenv1.PlannedAction) string { return texts.Enum(a) }

func planColour(a warrenv1.PlannedAction) output.Colour {
	switch a {
	case warrenv1.PlannedAction_PLANNED_ACTION_CREATE:
		return output.Good
	case warrenv1.PlannedAction_PLANNED_ACTION_REPLACE:
		return output.Warning
	case warrenv1.PlannedAction_PLANNED_ACTION_STOP:
		return output.Bad
	default:
		return output.Faint
	}
}

// PlanCounts summarizes a dry run: "3 tasks: 2 replaced, 1 kept".
func PlanCounts(p *warrenv1.ServicePlan) string {
	number, problems, stay := map[warrenv1.PlannedAction]int{}, 0, false
	for _, one := range p.GetTasks() {
		number[one.GetAction()]++
		if one.GetProblem() != "" {
			problems++
			stay = stay || one.GetAction() == warrenv1.PlannedAction_PLANNED_ACTION_REPLACE && one.GetNodeId() != ""
		}
	}
	var said []string
	for _, a := range []struct {
		action warrenv1.PlannedAction
		word   string
	}{
		{warrenv1.PlannedAction_PLANNED_ACTION_CREATE, "created"},
		{warrenv1.PlannedAction_PLANNED_ACTION_REPLACE, "replaced"},
		{warrenv1.PlannedAction_PLANNED_ACTION_STOP, "stopped"},
		{warrenv1.PlannedAction_PLANNED_ACTION_KEEP, "kept"},
	} {
		if n := number[a.action]; n > 0 {
			said = append(said, fmt.Sprintf("%d %s", n, a.word))
		}
	}
	if len(said) == 0 {
		return "no tasks"
	}
	counts := count(len(p.GetTasks()), "task", "tasks") + ": " + strings.Join(said, ", ")
	if problems > 0 {
		counts += fmt.Sprintf("; no node has room for %d now", problems)
	}
	if stay {
		counts += ", and old tasks stay until their replacements have a node"
	}
	return counts
}

func rolloutState(r *warrenv1.Rollout) string { return texts.Enum(r.GetState()) }

// Comparison returns what the web requests say about the latest rollout of a service, or nil.
func Comparison(s *warrenv1.Service) *warrenv1.RequestComparison {
	c, r := s.GetRequestComparison(), s.GetRollout()
	if of := c.GetRollout(); of == nil || !proto.Equal(of.GetStartedAt(), r.GetStartedAt()) || of.GetResumes() != r.GetResumes() {
		return nil
	}
	return c
}

// overrideOf returns the flag that ends the wait of a service's rollout, or else the flags that a user has
// given for it.
func overrideOf(s *warrenv1.Service) string {
	if r := s.GetRollout(); r.GetState() == warrenv1.RolloutState_ROLLOUT_STATE_RUNNING {
		switch update := "`warrenctl service update " + s.GetSpec().GetName(); r.GetReason().GetCode() {
		case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_AWAITS_SERVICE:
			return update + " --no-deps` ends the wait"
		case warrenv1.ReasonCode_REASON_CODE_ROLLOUT_UNAVAILABLE, warrenv1.ReasonCode_REASON_CODE_ROLLOUT_NODE_FAULT:
			return update + " --ignore-unavailable` ends the wait"
		}
	}
	var flags []string
	if s.GetOrders().GetOverrides().GetDependencies() {
		flags = append(flags, "--no-deps")
	}
	if s.GetOrders().GetOverrides().GetUnavailable() {
		flags = append(flags, "--ignore-unavailable")
	}
	return strings.Join(flags, ", ")
}

// rollout adds to the page the latest rollout of a service, and whether a user has paused rollouts.
func (p *page) rollout(s *warrenv1.Service, now time.Time) {
	r := s.GetRollout()
	p.under("Rollout", func() {
		if len(s.GetSpec().GetRoutes()) > 0 && !s.GetChecksRequests() && s.GetSpec().GetUpdate().GetRequestCheck() == 0 {
			p.say("Request check", "off, because an earlier version has created the service; `--update-request-check on` turns it on")
		}
		if s.GetOrders().GetPaused() {
			by := ""
			if s.GetOrders().GetBy() != "" {
				by = " by " + s.GetOrders().GetBy()
			}
			p.say("Paused", "yes"+by+", until `warrenctl service resume`")
		}
		if r.GetFrom() == 0 { // also after a restore, which has no old revision
			return
		}
		what := "update"
		if r.GetRollback() {
			what = "rollback"
		}
		p.say("State", fmt.Sprintf("%s of the %s from revision %d to %d", rolloutState(r), what, r.GetFrom(), r.GetTo()))
		p.say("Message", r.GetMessage())
		var awaited []string
		for _, a := range r.GetAwaited() {
			awaited = append(awaited, fmt.Sprintf("%s (revision %d)", a.GetService(), a.GetRevision()))
		}
		p.say("Waits for", strings.Join(awaited, ", "))
		p.say("Override", overrideOf(s))
		if c := Comparison(s); c != nil && r.GetMessage() == "" {
			p.say("Requests", reason.Requests(c))
		}
		p.say("Started", when(r.GetStartedAt(), now))
		p.say("Since", when(r.GetSince(), now))
		p.amount("Failed", int64(r.GetFailed()))
		if w := r.GetWeight(); w > 0 && r.GetState() != warrenv1.RolloutState_ROLLOUT_STATE_COMPLETE {
			p.say("Connections", fmt.Sprintf("%d %% go to the new revision", w))
			if steps := s.GetSpec().GetUpdate().GetCanary(); len(steps) > 0 {
				p.say("Step", fmt.Sprintf("%d of %d", min(int(r.GetStep())+1, len(steps)), len(steps)))
			}
		}
		if keep := r.GetKeepUntil(); keep != nil && keep.AsTime().After(now) {
			p.say("Old tasks", "kept until "+keep.AsTime().In(now.Location()).Format("2006-01-02 15:04:05 MST"))
		}
	})
}
