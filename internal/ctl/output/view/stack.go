package view

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Stacks returns the table of `stack ls`.
func Stacks(entries []*warrenv1.StackEntry, now time.Time) *output.Table {
	saved := slices.ContainsFunc(entries, func(e *warrenv1.StackEntry) bool { return e.GetLastBackupAt() != nil })
	copies := slices.ContainsFunc(entries, func(e *warrenv1.StackEntry) bool { return e.GetStack().GetCopy() != nil })
	follows := slices.ContainsFunc(entries, func(e *warrenv1.StackEntry) bool { return e.GetGit() != nil })
	t := &output.Table{Columns: []output.Column{
		{Title: "NAME", Key: "Name"}, {Title: "SERVICES", Key: "Services"}, {Title: "CONVERGED", Key: "Converged"},
		{Title: "DEPLOY", Key: "Deploy"}, {Title: "UPDATED", Key: "Updated"}, {Title: "CREATED", Key: "Created", Wide: true},
		{Title: "LAST BACKUP", Key: "LastBackup", Wide: !saved},
		{Title: "COPY OF", Key: "CopyOf", Wide: !copies}, {Title: "EXPIRES", Key: "Expires", Wide: !copies},
		{Title: "COMMIT", Key: "Commit", Wide: !follows},
	}}
	for _, e := range entries {
		s := e.GetStack()
		converged := output.Cell{Text: fmt.Sprintf("%d/%d", e.GetConverged(), e.GetServiceCount()), Colour: conditionColour(e.GetCondition())}
		if s.GetRemoving() {
			converged.Text += " (removing)"
			converged.Colour = output.Faint
		}
		name, expires := s.GetMeta().GetId(), ""
		if at := s.GetCopy().GetExpiresAt(); at != nil {
			expires = "in " + Lasting(max(0, at.AsTime().Sub(now)))
		}
		t.Rows = append(t.Rows, output.Row{
			ID: name, Name: name, Object: e,
			Cells: []output.Cell{
				cell(name), number(e.GetServiceCount()), converged, number(s.GetDeploy()),
				cell(Ago(s.GetMeta().GetUpdatedAt(), now)), cell(Ago(s.GetMeta().GetCreatedAt(), now)),
				cell(Ago(e.GetLastBackupAt(), now)), cell(s.GetCopy().GetOriginal()), cell(expires), gitCell(e.GetGit()),
			},
		})
	}
	return withConditions(t, entries)
}

// StackDeploys returns the table of `stack history`. The first deploy is the current one.
func StackDeploys(deploys []*warrenv1.StackDeploy, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "DEPLOY", Key: "Deploy"}, {Title: "SERVICES", Key: "Services"}, {Title: "CREATED", Key: "Created"},
		{Title: "BY", Key: "By"}, {Title: "NOTE", Key: "Note"}, {Title: "IMAGES", Key: "Images", Elastic: true},
	}}
	reasons := slices.ContainsFunc(deploys, func(d *warrenv1.StackDeploy) bool {
		return failureOf(d) != "" ||
			slices.ContainsFunc(d.GetAutomaticUpdates(), func(u *warrenv1.AutomaticUpdate) bool { return u.GetChange().GetMessage() != "" })
	})
	t.Columns = append(t.Columns, output.Column{Title: "FAILURE", Key: "Failure", Elastic: true, Wide: !reasons})
	commits := slices.ContainsFunc(deploys, func(d *warrenv1.StackDeploy) bool { return d.GetCommit() != nil })
	t.Columns = append(t.Columns, output.Column{Title: "COMMIT", Key: "Commit", Elastic: true, Wide: !commits})
	for i, d := range deploys {
		var notes, images []string
		if i == 0 {
			notes = append(notes, "current")
		}
		if d.GetRollbackOf() > 0 {
			notes = append(notes, fmt.Sprintf("rollback to %d", d.GetRollbackOf()))
		}
		var colour output.Colour
		if len(d.GetFailures()) > 0 {
			notes, colour = append(notes, "failed"), output.Bad
		} else if len(d.GetEarlierFailures()) > 0 {
			notes = append(notes, "repeated after a failure")
		} else if d.GetCommit() != nil && len(d.GetPending()) > 0 {
			notes = append(notes, "in progress")
		}
		for _, s := range d.GetSpec().GetServices() {
			images = append(images, Image(s.GetTask().GetContainer().GetImage()))
		}
		name := strconv.FormatUint(d.GetNumber(), 10)
		t.Rows = append(t.Rows, output.Row{
			ID: d.GetMeta().GetId(), Name: name, Object: d, Notes: automaticUpdates(d, now),
			Cells: []output.Cell{
				cell(name), cell(strconv.Itoa(len(images))), cell(Ago(d.GetMeta().GetCreatedAt(), now)),
				cell(d.GetBy()), {Text: strings.Join(notes, ", "), Colour: colour}, cell(strings.Join(distinct(images), ", ")),
				{Text: failureOf(d), Colour: colour}, cell(specs.DescribeCommit(d.GetCommit())),
			},
		})
	}
	return t
}

// automaticUpdates returns a line of `stack history` for each automatic update that has followed a deploy.
func automaticUpdates(d *warrenv1.StackDeploy, now time.Time) (lines [][]output.Cell) {
	for _, u := range d.GetAutomaticUpdates() {
		c, note := u.GetChange(), output.Cell{Text: "automatic update of " + u.GetService()}
		if result := c.GetResult(); result > warrenv1.ChangeResult_CHANGE_RESULT_SUCCEEDED {
			note.Text, note.Colour = note.Text+", "+texts.Enum(result), output.Bad
		}
		lines = append(lines, []output.Cell{
			cell("-"), cell("1"), cell(Ago(c.GetAt(), now)), cell(c.GetBy()), note, cell(Image(u.GetImage())),
			{Text: output.OneLine(c.GetMessage()), Colour: note.Colour}, cell(""),
		})
	}
	return lines
}

// failureOf returns the first reason why a deploy, or an earlier attempt of it, has failed. It is empty
// if there is none.
func failureOf(d *warrenv1.StackDeploy) string {
	failures := d.GetFailures()
	if len(failures) == 0 {
		failures = d.GetEarlierFailures()
	}
	if len(failures) == 0 {
		return ""
	}
	text := failures[0].GetService() + ": " + failures[0].GetMessage()
	if more := len(failures) - 1; more > 0 {
		text += " (and " + count(more, "other service", "other services") + ")"
	}
	return text
}

// StackQuotas returns the table of the stacks with a quota. Each cell has what the stack may use,
// and its quota.
func StackQuotas(entries []*warrenv1.StackEntry) *output.Table {
	mirrored := slices.ContainsFunc(entries, func(e *warrenv1.StackEntry) bool {
		return e.GetUsed().GetMirroredBytes() > 0 || e.GetQuota().GetMirroredBytes() > 0
	})
	t := &output.Table{Columns: []output.Column{
		{Title: "STACK", Key: "Stack"}, {Title: "CPUS", Key: "CPUs"}, {Title: "MEMORY", Key: "Memory"}, {Title: "TASKS", Key: "Tasks"},
		{Title: "IMAGE SPACE", Key: "ImageSpace"}, {Title: "MIRRORED SPACE", Key: "MirroredSpace", Wide: !mirrored},
	}}
	of := func(used, quota int64, text func(int64) string) output.Cell {
		if quota == 0 {
			return cell(text(used) + " of any")
		}
		return cell(text(used) + " of " + text(quota))
	}
	for _, e := range entries {
		name, used, quota := e.GetStack().GetMeta().GetId(), e.GetUsed(), e.GetQuota()
		t.Rows = append(t.Rows, output.Row{
			ID: name, Name: name, Object: e,
			Cells: []output.Cell{
				cell(name), of(used.GetNanoCpus(), quota.GetNanoCpus(), CPUs), of(used.GetMemoryBytes(), quota.GetMemoryBytes(), Memory),
				of(int64(used.GetTasks()), int64(quota.GetTasks()), func(n int64) string { return strconv.FormatInt(n, 10) }),
				of(int64(used.GetImageSpaceBytes()), int64(quota.GetImageSpaceBytes()), Memory),
				of(used.GetMirroredBytes(), quota.GetMirroredBytes(), Memory),
			},
		})
	}
	return t
}

// stackActions contains the words for what a deploy does to an object: "create" for a plan, and
// "created" when the deploy has done it.
var stackActions = map[warrenv1.StackAction]struct {
	plan, done string
	colour     output.Colour
}{
	warrenv1.StackAction_STACK_ACTION_KEEP:   {"keep", "unchanged", output.Faint},
	warrenv1.StackAction_STACK_ACTION_CREATE: {"create", "created", output.Good},
	warrenv1.StackAction_STACK_ACTION_UPDATE: {"update", "updated", output.Warning},
	warrenv1.StackAction_STACK_ACTION_REMOVE: {"remove", "removed", output.Bad},
	warrenv1.StackAction_STACK_ACTION_LEAVE:  {"leave", "left", output.Faint},
}

// StackKind returns the kind of an object of a stack as a word.
func StackKind(k warrenv1.StackObjectKind) string { return texts.Enum(k) }

// StackPlan returns the table of what a deploy or rollback would do.
func StackPlan(changes []*warrenv1.StackChange) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "KIND", Key: "Kind"}, {Title: "NAME", Key: "Name"}, {Title: "ACTION", Key: "Action"}, {Title: "TASKS", Key: "Tasks"},
	}}
	for _, c := range changes {
		action, tasks := stackActions[c.GetAction()], ""
		switch {
		case c.GetReplacesTasks():
			tasks = "replaced"
		case c.GetKind() == warrenv1.StackObjectKind_STACK_OBJECT_KIND_SERVICE && c.GetAction() == warrenv1.StackAction_STACK_ACTION_UPDATE:
			tasks = "kept"
		}
		t.Rows = append(t.Rows, output.Row{
			ID: c.GetName(), Name: c.GetName(), Object: c,
			Cells: []output.Cell{cell(StackKind(c.GetKind())), cell(c.GetName()), {Text: action.plan + mirroredNote(c), Colour: action.colour}, cell(tasks)},
		})
	}
	return t
}

// mirroredNote returns a remark such as " (mirrored, 20GiB)" for a new mirrored volume, or "".
func mirroredNote(c *warrenv1.StackChange) string {
	if c.GetMirroredBytes() == 0 {
		return ""
	}
	return " (mirrored, " + Memory(c.GetMirroredBytes()) + ")"
}

// StackDone returns the line about an object that a deploy has changed, or "" if it has not.
func StackDone(c *warrenv1.StackChange) string {
	switch c.GetAction() {
	case warrenv1.StackAction_STACK_ACTION_CREATE, warrenv1.StackAction_STACK_ACTION_UPDATE, warrenv1.StackAction_STACK_ACTION_REMOVE:
		return StackKind(c.GetKind()) + " " + c.GetName() + " " + stackActions[c.GetAction()].done + mirroredNote(c)
	}
	return ""
}

// StackCounts summarizes what a deploy would do: "2 to create, 1 to update, 5 to keep".
func StackCounts(changes []*warrenv1.StackChange) string {
	number := map[warrenv1.StackAction]int{}
	for _, c := range changes {
		number[c.GetAction()]++
	}
	var said []string
	for _, a := range []warrenv1.StackAction{
		warrenv1.StackAction_STACK_ACTION_CREATE, warrenv1.StackAction_STACK_ACTION_UPDATE, warrenv1.StackAction_STACK_ACTION_REMOVE,
		warrenv1.StackAction_STACK_ACTION_LEAVE, warrenv1.StackAction_STACK_ACTION_KEEP,
	} {
		if n := number[a]; n > 0 {
			said = append(said, fmt.Sprintf("%d to %s", n, stackActions[a].plan))
		}
	}
	return strings.Join(said, ", ")
}

// distinct returns the texts without repetitions, in their order.
func distinct(texts []string) (once []string) {
	seen := map[string]bool{}
	for _, text := range texts {
		if !seen[text] {
			seen[text], once = true, append(once, text)
		}
	}
	return once
}
