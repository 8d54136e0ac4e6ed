package view

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// FolderOf returns the path that a volume stands for, or "" for an ordinary volume.
func FolderOf(f *warrenv1.VolumeFolder) string { return cmp.Or(f.GetNodePath(), f.GetPath()) }

// Folders returns the table of what a deploy does with the sources of its bind mounts. For people, the
// kind follows the mount. For scripts it comes last, so that the other columns keep their places.
func Folders(plans []*warrenv1.FolderPlan, files []*warrenv1.FilesPlan, forPeople bool) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "MOUNT", Key: "Mount"}, {Title: "SERVICES", Key: "Services", Elastic: true}, {Title: "FILES", Key: "Files"},
	}}
	at := len(t.Columns)
	if forPeople {
		at = 1
	}
	t.Columns = slices.Insert(t.Columns, at, output.Column{Title: "KIND", Key: "Kind"})
	for _, p := range plans {
		path := p.GetFolder().GetPath()
		cells := []output.Cell{cell(path), cell(strings.Join(p.GetServices(), ",")), cell(Folder(p, files))}
		t.Rows = append(t.Rows, output.Row{
			ID: path, Name: path, Object: p, Cells: slices.Insert(cells, at, cell(FolderKind(p))),
		})
	}
	return t
}

// FolderKind returns the name that the manual uses for the kind of a bind mount.
func FolderKind(p *warrenv1.FolderPlan) string {
	switch p.GetFolder().GetKind() {
	case warrenv1.FolderKind_FOLDER_KIND_TRAVELS:
		return "sent files"
	case warrenv1.FolderKind_FOLDER_KIND_VOLUME:
		return "folder volume"
	case warrenv1.FolderKind_FOLDER_KIND_CREATED:
		return "new node path"
	case warrenv1.FolderKind_FOLDER_KIND_EMPTY, warrenv1.FolderKind_FOLDER_KIND_OMITTED:
		return "missing" // a later deploy chooses the kind, when the path exists
	default: // also if the tasks wait for a node that has the path
		return "node path"
	}
}

// Folder says where the files of a mount are, and how much of them a deploy sends.
func Folder(p *warrenv1.FolderPlan, files []*warrenv1.FilesPlan) string {
	f, sent := p.GetFolder(), ""
	for _, content := range files {
		if content.GetPath() == f.GetPath() {
			sent = " (" + FilesSummary(content) + ")"
		}
	}
	nodes := strings.Join(p.GetNodes(), ", ")
	volume := "volume " + f.GetVolume() + texts.WithPrefix(" on ", nodes)
	outside := ""
	if f.GetPath() == ".." || strings.HasPrefix(f.GetPath(), "../") {
		outside = "; outside the folder of the Compose file"
	}
	switch kind := f.GetKind(); {
	case kind == warrenv1.FolderKind_FOLDER_KIND_UNSPECIFIED:
		return "tasks wait for a node that has " + f.GetNodePath()
	case kind == warrenv1.FolderKind_FOLDER_KIND_NODE && f.GetNodePath() == f.GetPath():
		return "exists on " + cmp.Or(nodes, "the nodes")
	case kind == warrenv1.FolderKind_FOLDER_KIND_NODE:
		return "exists on " + cmp.Or(nodes, "the nodes") + " as " + f.GetNodePath() + ", so nothing is sent" + outside
	case kind == warrenv1.FolderKind_FOLDER_KIND_TRAVELS:
		return "travels with the stack" + sent + outside
	case kind == warrenv1.FolderKind_FOLDER_KIND_EMPTY:
		return "exists nowhere: an empty, read-only folder" + outside
	case kind == warrenv1.FolderKind_FOLDER_KIND_OMITTED:
		return "exists on no node: not mounted"
	case p.GetInside() != "" && p.GetInside() != f.GetPath():
		return "part of " + p.GetInside() + ", in " + volume + outside
	case kind == warrenv1.FolderKind_FOLDER_KIND_CREATED && nodes == "":
		return "is created on the node of its first task, as " + volume
	case kind == warrenv1.FolderKind_FOLDER_KIND_CREATED:
		return "was created on " + nodes + ", as volume " + f.GetVolume()
	case p.GetWritten() && sent == "":
		return volume + "; a program has written to it, so nothing is sent" + outside
	case sent != "":
		return volume + ", filled from here until a program writes to it" + sent + outside
	case p.GetChosen():
		return volume + ", which starts empty" + outside
	}
	return volume + outside
}
