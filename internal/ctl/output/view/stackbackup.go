package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// BackupTimeLayout is the layout of the times of backups. --at accepts it, and the offset keeps it
// unambiguous when the clocks are set back.
const BackupTimeLayout = times.Layout

// StackBackups returns the table of `stack backup ls`.
func StackBackups(all []*warrenv1.StackBackup, now time.Time) *output.Table {
	several := slices.ContainsFunc(all, func(b *warrenv1.StackBackup) bool { return b.GetLocation() != all[0].GetLocation() })
	local := slices.ContainsFunc(all, func(b *warrenv1.StackBackup) bool { return b.GetManager() != "" })
	t := &output.Table{Columns: []output.Column{
		{Title: "ID", Key: "ID"}, {Title: "TIME", Key: "Time"}, {Title: "SIZE", Key: "Size"}, {Title: "ADDED", Key: "Added"},
		{Title: "METHOD", Key: "Method"}, {Title: "PAUSE", Key: "Pause"}, {Title: "NOTE", Key: "Note"},
		{Title: "ONLY ON", Key: "Manager", Wide: !local}, {Title: "LOCATION", Key: "Location", Wide: !several},
		{Title: "DEPLOY", Key: "Deploy", Wide: true}, {Title: "WARNINGS", Key: "Warnings", Wide: true},
	}}
	for _, b := range all {
		var methods, notes []string
		for _, part := range b.GetParts() {
			methods = append(methods, texts.Enum(part.GetMethod()))
		}
		if b.GetBeforeRestore() {
			notes = append(notes, "before restore")
			if parts := b.GetParts(); len(parts) == 1 && len(parts[0].GetVolumes()) == 1 {
				notes = append(notes, "only "+parts[0].GetVolumes()[0].GetName())
			}
		}
		if b.GetKept() {
			notes = append(notes, "kept")
		}
		if n := len(b.GetWarnings()); n > 0 {
			notes = append(notes, texts.Plural(n, "warning"))
		}
		size, added := backupSizes(b)
		t.Rows = append(t.Rows, output.Row{ID: b.GetId(), Name: b.GetId(), Object: b, Cells: []output.Cell{
			cell(b.GetId()), cell(backupTime(b, now)), cell(Memory(size)), cell(Memory(added)),
			cell(strings.Join(distinct(methods), ",")), cell(cmp.Or(backupPause(b), "none")), cell(strings.Join(notes, ", ")),
			cell(b.GetManager()), cell(b.GetLocation()), number(b.GetDeploy()), cell(strings.Join(b.GetWarnings(), "; ")),
		}})
	}
	return t
}

// BackupParts returns the table of the data that a backup saves, or that a restore replaces.
func BackupParts(parts []*warrenv1.BackupPart) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "DATA", Key: "Data"}, {Title: "NODE", Key: "Node"}, {Title: "METHOD", Key: "Method"},
		{Title: "SIZE", Key: "Size"}, {Title: "ROOM NEEDED", Key: "Room", Wide: true},
	}}
	for _, p := range parts {
		var volumes []string
		for _, v := range p.GetVolumes() {
			volumes = append(volumes, v.GetName())
		}
		name, size, room := cmp.Or(strings.Join(volumes, ","), p.GetNodePath()), "", ""
		if p.GetSizeBytes() > 0 {
			size = Memory(p.GetSizeBytes())
		}
		if p.GetNeededBytes() > 0 || p.GetFreeBytes() > 0 {
			room, t.Columns[4].Wide = Memory(p.GetNeededBytes())+" ("+Memory(p.GetFreeBytes())+" free)", false
		}
		t.Rows = append(t.Rows, output.Row{ID: name, Name: name, Object: p, Cells: []output.Cell{
			cell(name), cell(p.GetNode()), cell(texts.Enum(p.GetMethod())), cell(size), cell(room),
		}})
	}
	return t
}

// SavedStack returns the result of `stack backup`.
func SavedStack(b *warrenv1.StackBackup) string {
	size, added := backupSizes(b)
	return fmt.Sprintf("Saved stack %s as backup %s: %s of data, %s added, %s", b.GetStack(), b.GetId(),
		Memory(size), Memory(added), cmp.Or(texts.WithPrefix("tasks paused for ", backupPause(b)), "no pause"))
}

// ChosenBackup names a backup with its local time and its age.
func ChosenBackup(b *warrenv1.StackBackup, now time.Time) string {
	return fmt.Sprintf("backup %s of %s (%s)", output.OneLine(b.GetId()), backupTime(b, now), Ago(b.GetAt(), now))
}

func backupTime(b *warrenv1.StackBackup, now time.Time) string {
	return b.GetAt().AsTime().In(now.Location()).Format(BackupTimeLayout)
}

// backupPause returns "" if no task was frozen.
func backupPause(b *warrenv1.StackBackup) string {
	if pause := b.GetPause().AsDuration(); pause > 0 {
		return max(pause.Round(time.Millisecond), time.Millisecond).String()
	}
	return ""
}

func backupSizes(b *warrenv1.StackBackup) (size, added int64) {
	for _, part := range b.GetParts() {
		size, added = size+part.GetSizeBytes(), added+part.GetAddedBytes()
	}
	return size, added
}
