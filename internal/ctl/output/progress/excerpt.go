package progress

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// excerptLines is how many lines of a failed migration or job a command prints at its end.
const excerptLines = 10

// excerpts returns the last output of the migrations, jobs, steps and hooks because of which targets are stuck.
func excerpts(ctx context.Context, c *client.Client, trackers []*Tracker) (all []error) {
	var shown []string
	for _, t := range trackers {
		id, service := t.failedTask()
		onlyHooks := id == "" && t.verdict == Stuck
		if onlyHooks {
			id, service = t.latest.GetProgress().GetReasonTaskId(), t.target.Name
			if t.rests {
				id = cmp.Or(t.rollout().GetReason().GetRollout().GetTaskId(), id)
			}
		}
		if id == "" || slices.Contains(shown, service) {
			continue
		}
		res, err := c.Tasks.GetTask(ctx, &warrenv1.GetTaskRequest{Ref: id})
		task := res.GetEntry().GetTask()
		hook := hookOutput(task)
		switch lines := lastLines(cmp.Or(hook, task.GetStatus().GetExit().GetLastOutput()), excerptLines); {
		case onlyHooks && hook == "":
			continue
		case connect.CodeOf(err) == connect.CodePermissionDenied:
			all = append(all, &failure.ExcerptError{
				Title: "Your role may not read logs. Other users see the output with `warrenctl service logs " + service + "`.",
			})
		case len(lines) > 0:
			all = append(all, &failure.ExcerptError{Title: "The last lines of " + view.TaskName(task, res.GetEntry().GetNodeHostname()) + ":", Lines: lines})
		default:
			continue
		}
		shown = append(shown, service)
	}
	return all
}

// failedTask returns the id of the task of a migration, a job or a dependency whose failure has made the
// target stuck, and the name of the task's service. Both are empty if there is no such task.
func (t *Tracker) failedTask() (id, service string) {
	if t.verdict != Stuck {
		return "", ""
	}
	why := t.rollout().GetReason()
	switch {
	case t.rests && why.GetCode() == warrenv1.ReasonCode_REASON_CODE_ROLLOUT_DEPENDENCY_FAILED:
		return why.GetRollout().GetTaskId(), why.GetRollout().GetDependency().GetService()
	case !t.runsToEnd() && !t.isJob():
		return "", ""
	case t.rests && why.GetRollout().GetTaskId() != "":
		return why.GetRollout().GetTaskId(), t.target.Name
	}
	for _, s := range t.latest.GetProgress().GetSlots() {
		if s.GetState() == warrenv1.TaskState_TASK_STATE_FAILED && (s.GetCurrent() || t.rolledBack() != nil) {
			return s.GetTaskId(), t.target.Name
		}
	}
	return t.latest.GetProgress().GetReasonTaskId(), t.target.Name
}

// hookOutput returns the last output of a task's step or hook that has failed, or "".
func hookOutput(task *warrenv1.Task) string {
	status := task.GetStatus()
	if status.GetState() == warrenv1.TaskState_TASK_STATE_FAILED && status.GetReason().GetHook() != nil {
		return status.GetExit().GetLastOutput()
	}
	for _, i := range slices.Backward(status.GetIncidents()) { // the program was restarted
		if i.GetKind() == warrenv1.IncidentKind_INCIDENT_KIND_EXIT && i.GetReason().GetHook() != nil {
			_, lines, _ := strings.Cut(i.GetMessage(), "\n")
			return lines
		}
	}
	return ""
}

// lastLines returns at most n lines from the end of a task's output.
func lastLines(text string, n int) []string {
	text = strings.TrimRight(text, "\r\n")
	if text == "" {
		return nil
	}
	all := strings.Split(text, "\n")
	all = all[max(0, len(all)-n):]
	for i := range all {
		all[i] = output.OneLine(all[i])
	}
	return all
}
