package view

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// VolumeDriver returns the driver of a volume.
func VolumeDriver(spec *warrenv1.VolumeSpec) string { return cmp.Or(spec.GetDriver(), "local") }

// IsUnknown reports whether a node has reported a volume that the cluster does not know.
func IsUnknown(e *warrenv1.VolumeEntry) bool {
	if e.GetMirror() != nil {
		return e.GetMirror().GetMirror().GetMeta().GetVersion() == 0 // it is not from the state
	}
	return len(e.GetCopies()) > 0 && e.GetCopies()[0].GetCopy().GetUnknown() != nil
}

// Volumes returns the table of `volume ls`.
func Volumes(entries []*warrenv1.VolumeEntry, now time.Time) *output.Table {
	saved := slices.ContainsFunc(entries, func(e *warrenv1.VolumeEntry) bool { return savedAt(e) != nil })
	folders := slices.ContainsFunc(entries, func(e *warrenv1.VolumeEntry) bool { return e.GetVolume().GetSpec().GetFolder() != nil })
	mirrors := slices.ContainsFunc(entries, func(e *warrenv1.VolumeEntry) bool { return MirrorState(e) != "" })
	t := &output.Table{Columns: []output.Column{
		{Title: "NAME", Key: "Name"}, {Title: "TYPE", Key: "Type"}, {Title: "SIZE", Key: "Size"},
		{Title: "NODES", Key: "Nodes", Elastic: true}, {Title: "SERVICES", Key: "Services", Elastic: true},
		{Title: "DRIVER", Key: "Driver", Wide: true}, {Title: "CREATED", Key: "Created", Wide: true}, {Title: "LABELS", Key: "Labels", Wide: true},
		{Title: "LAST BACKUP", Key: "LastBackup", Wide: !saved}, {Title: "FOLDER", Key: "Folder", Wide: !folders},
		{Title: "MIRROR", Key: "Mirror", Wide: !mirrors},
	}}
	for _, e := range entries {
		spec := e.GetVolume().GetSpec()
		nodes := mirrorNodes(e)
		for _, c := range e.GetCopies() {
			switch name := nodeName(c.GetHostname(), c.GetCopy().GetNodeId()); {
			case c.GetCopy().GetDeleting():
			case isOld(e, c):
				nodes = append(nodes, name+"(old)")
			default:
				nodes = append(nodes, name)
			}
		}
		kind := cell(cmp.Or(spec.GetOptions()["type"], VolumeDriver(spec)))
		switch {
		case IsUnknown(e):
			kind = output.Cell{Text: "unknown", Colour: output.Warning}
		case spec.GetMirrored():
			kind = cell("mirrored")
		}
		t.Rows = append(t.Rows, output.Row{
			ID: spec.GetName(), Name: spec.GetName(), Object: e,
			Cells: []output.Cell{
				cell(spec.GetName()), kind, cell(volumeSize(e)),
				cell(strings.Join(nodes, ",")), cell(strings.Join(e.GetServices(), ",")),
				cell(VolumeDriver(spec)), cell(Ago(e.GetVolume().GetMeta().GetCreatedAt(), now)), cell(strings.Join(sortedPairs(spec.GetLabels()), ",")),
				cell(Ago(savedAt(e), now)), cell(FolderOf(spec.GetFolder())), mirrorCell(e),
			},
		})
	}
	return withConditions(t, entries)
}

// isOld reports whether a copy of a volume has outdated data, which no task will use.
func isOld(e *warrenv1.VolumeEntry, c *warrenv1.VolumeCopyEntry) bool {
	var all []*warrenv1.VolumeCopy
	for _, other := range e.GetCopies() {
		all = append(all, other.GetCopy())
	}
	return c.GetCopy().GetSuperseded() || specs.IsLeftover(c.GetCopy(), slices.Values(all))
}

// volumeBytes returns the size of all copies together. The size is complete if each node has
// counted all files.
func volumeBytes(e *warrenv1.VolumeEntry) (bytes int64, complete bool) {
	if e.GetVolume().GetSpec().GetMirrored() {
		return mirrorBytes(e) * int64(len(e.GetMirror().GetCopies())), true
	}
	complete = true
	for _, c := range e.GetCopies() {
		if !c.GetCopy().GetDeleting() && !isOld(e, c) {
			bytes += c.GetSizeBytes()
			complete = complete && c.SizeBytes != nil && !c.GetCounting()
		}
	}
	return bytes, complete
}

// volumeSize returns the size of all copies together, or "" if a volume has no copies or no size is
// known.
func volumeSize(e *warrenv1.VolumeEntry) string {
	bytes, complete := volumeBytes(e)
	switch {
	case e.GetVolume().GetSpec().GetMirrored():
		return mirrorSize(e)
	case !complete && bytes == 0, len(e.GetCopies()) == 0:
		return ""
	case !complete:
		return Memory(bytes) + "+"
	}
	return Memory(bytes)
}

// Volume describes a volume in full.
func Volume(e *warrenv1.VolumeEntry, now time.Time) string {
	v, spec := e.GetVolume(), e.GetVolume().GetSpec()
	p := &page{}
	p.say("Name", spec.GetName())
	p.say("ID", v.GetMeta().GetId())
	p.say("Created", when(v.GetMeta().GetCreatedAt(), now))
	p.say("Driver", VolumeDriver(spec))
	if folder := spec.GetFolder(); folder != nil {
		p.say("Stands for", FolderOf(folder))
	}
	p.pairs("Options", spec.GetOptions())
	p.pairs("Labels", spec.GetLabels())
	p.say("Services", cmp.Or(strings.Join(e.GetServices(), ", "), "none"))
	var copies []string
	for _, c := range e.GetCopies() {
		copies = append(copies, volumeCopy(c))
	}
	if !spec.GetMirrored() {
		p.list("Copies", copies)
	}
	p.mirror(e, now)
	p.say("Stack backup", Ago(e.GetStackBackupAt(), now))
	if b := e.GetLastBackup(); b != nil {
		p.say("Last backup", LastBackup(b, now))
	}
	p.say("Condition", Condition(e.GetCondition(), now))
	return p.String()
}

// savedAt returns the time of the last backup of a volume or of its stack, or nil.
func savedAt(e *warrenv1.VolumeEntry) *timestamppb.Timestamp {
	if own := e.GetLastBackup().GetAt(); own.AsTime().After(e.GetStackBackupAt().AsTime()) {
		return own
	}
	return e.GetStackBackupAt()
}

// LastBackup describes a backup that a schedule has written.
func LastBackup(b *warrenv1.VolumeBackup, now time.Time) string {
	return b.GetFile() + texts.WithPrefix(" on manager ", b.GetManager()) + " (" + Ago(b.GetAt(), now) + ")"
}

func volumeCopy(c *warrenv1.VolumeCopyEntry) string {
	said := []string{"size unknown"}
	if c.SizeBytes != nil {
		said[0] = Memory(c.GetSizeBytes())
		if c.GetCounting() {
			said[0] += " or more"
		}
	}
	if slots := c.GetCopy().GetSlots(); len(slots) > 0 {
		said = append(said, "for "+strings.Join(slots, ", "))
	}
	if c.GetCopy().GetWritten() {
		said = append(said, "written, so deploys do not change it")
	}
	switch {
	case c.GetCopy().GetDeleting():
		said = append(said, "being deleted")
	case c.GetCopy().GetSuperseded():
		said = append(said, "replaced by a restore, so no task uses it")
	case !c.GetReachable():
		said = append(said, "the node is not connected")
	}
	return nodeName(c.GetHostname(), c.GetCopy().GetNodeId()) + ": " + strings.Join(said, ", ")
}

// DataOn returns the tasks that cannot leave a node, because it has the data of their volumes, such
// as "db.1 (volume pgdata)". The node is a hostname, an id or the first characters of an id.
func DataOn(node string, volumes []*warrenv1.VolumeEntry) (tasks []string) {
	for _, e := range volumes {
		members := MirrorMembers(e)
		isWriter := len(members) > 0 && (members[0].GetHostname() == node || strings.HasPrefix(members[0].GetNodeId(), node))
		// After a resync, the volume switches by itself, and its tasks run until then.
		if isWriter && MirrorState(e) != mirrorResyncing && DependsOnNodes(e, func(id string) bool { return id == members[0].GetNodeId() }) {
			for _, service := range e.GetServices() {
				tasks = append(tasks, service+" (volume "+e.GetVolume().GetSpec().GetName()+", until it has a second current copy)")
			}
		}
		for _, c := range e.GetCopies() {
			id := c.GetCopy().GetNodeId()
			if c.GetCopy().GetDeleting() || c.GetHostname() != node && !strings.HasPrefix(id, node) {
				continue
			}
			for _, slot := range c.GetCopy().GetSlots() {
				service, number, _ := strings.Cut(slot, ".")
				// Leave out global services: they have a copy on each node, and their tasks never
				// move.
				if _, err := strconv.ParseUint(number, 10, 32); err == nil && slices.Contains(e.GetServices(), service) {
					tasks = append(tasks, slot+" (volume "+e.GetVolume().GetSpec().GetName()+")")
				}
			}
		}
	}
	slices.Sort(tasks)
	return tasks
}

// Pruning is what has happened to the volumes of PrunedVolumes.
type Pruning int

const (
	// Unused volumes are only listed.
	Unused Pruning = iota
	// WouldDelete means that a command with the same flags would delete the volumes.
	WouldDelete
	// Deleted means that the volumes have been deleted.
	Deleted
)

// PrunedVolumes returns in one line how many volumes `volume prune` deletes, and their size.
func PrunedVolumes(entries []*warrenv1.VolumeEntry, what Pruning) string {
	if len(entries) == 0 {
		if what == Deleted {
			return "No volumes were deleted."
		}
		return "There are no volumes to delete."
	}
	var bytes int64
	complete := true
	for _, e := range entries {
		size, all := volumeBytes(e)
		bytes, complete = bytes+size, complete && all
	}
	amount := Memory(bytes)
	if !complete {
		amount = "at least " + amount
	}
	volumes := count(len(entries), "volume", "volumes")
	switch what {
	case WouldDelete:
		return fmt.Sprintf("%s would be deleted, with %s of data.", volumes, amount)
	case Deleted:
		return fmt.Sprintf("%s deleted, %s freed.", volumes, amount)
	}
	if len(entries) == 1 {
		return fmt.Sprintf("1 volume with a name is not used by any service, with %s of data.", amount)
	}
	return fmt.Sprintf("%s with names are not used by any service, with %s of data.", volumes, amount)
}
