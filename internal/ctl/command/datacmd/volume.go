package datacmd

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/id"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Volume has the commands about volumes.
type Volume struct {
	Create   VolumeCreate   `cmd:"" aliases:"add" help:"Create a volume."`
	Ls       VolumeLs       `cmd:"" aliases:"list" help:"List volumes, with their sizes and nodes."`
	Inspect  VolumeInspect  `cmd:"" aliases:"get" help:"Show volumes as JSON."`
	Describe VolumeDescribe `cmd:"" help:"Show details of volumes."`
	Adopt    VolumeAdopt    `cmd:"" help:"Let services use volumes that \"volume ls\" shows as unknown."`
	Rm       VolumeRm       `cmd:"" aliases:"remove,delete" help:"Delete volumes with their data."`
	Backup   VolumeBackup   `cmd:"" help:"Back up a volume, now or on a schedule."`
	Restore  VolumeRestore  `cmd:"" help:"Restore a volume from a backup."`
	Move     VolumeMove     `cmd:"" help:"Move a volume to another node, with the tasks that use it."`
	Mirror   VolumeMirror   `cmd:"" aliases:"grow,resize" help:"Mirror a volume to a second node, or enlarge a mirrored volume."`
	Repair   VolumeRepair   `cmd:"" aliases:"fsck" help:"Repair the file system of a mirrored volume, or copies that differ."`
	Accept   VolumeAccept   `cmd:"" help:"Use an outdated copy of a mirrored volume if the current copy is lost."`
	Prune    VolumePrune    `cmd:"" help:"Delete unused volumes with their data (needs --all)."`
}

// VolumeCreate is the command `volume create`.
type VolumeCreate struct {
	command.Planned
	Driver   string             `short:"d" default:"local" help:"Driver; only local exists (default ${default})." placeholder:"DRIVER"`
	Opt      []string           `short:"o" sep:"none" help:"Driver option, as in Docker, such as type=nfs. Keys: type (nfs, nfs4, cifs, tmpfs or none), device, o (mount options)." placeholder:"KEY=VALUE"`
	Label    []string           `short:"l" sep:"none" help:"Label." placeholder:"KEY=VALUE"`
	Mirrored bool               `help:"Keep identical copies on two nodes. If the first node fails, tasks continue on the second."`
	Size     specflags.DiskSize `help:"Size of a mirrored volume, such as 20G." placeholder:"SIZE"`
	Node     []string           `short:"n" complete:"node" help:"Nodes for the copies of a mirrored volume. Tasks run on the first node. Default: Warren chooses." placeholder:"NODE"`
	Flag     string             `name:"name" hidden:""`
	Name     string             `arg:"" name:"name" optional:"" help:"Name of letters, digits, dots, dashes and underscores (default: a random name)."`
	mirrorWait
}

// Help returns the text below the usage line.
func (VolumeCreate) Help() string {
	return "By default, a volume is a folder on the node where a task uses it. Nodes do not share this data. Warren also creates a " +
		"volume automatically when a service first uses it.\n\n" +
		"Examples:\n\n    warrenctl volume create pgdata\n    warrenctl volume create --mirrored --size 20G pgdata\n" +
		"    warrenctl volume create --opt type=nfs --opt o=addr=10.0.0.5,rw --opt device=:/export/media media"
}

// Run runs the command.
func (c *VolumeCreate) Run(ctx context.Context, s *command.Session) error {
	switch {
	case c.Flag != "" && c.Name != "":
		return failure.Usagef("the name is given twice: %s and %s", c.Flag, c.Name)
	case c.Mirrored && c.Size == 0:
		return failure.Usagef("a mirrored volume has a fixed size: add for example --size 20G")
	case !c.Mirrored && (c.Size > 0 || len(c.Node) > 0):
		return failure.Usagef("--size and --node apply only to mirrored volumes: add --mirrored")
	case len(c.Node) > 2:
		return failure.Usagef("a mirrored volume has two copies: name at most two nodes")
	}
	options, err := parseLabels("--opt", c.Opt)
	if err != nil {
		return err
	}
	labels, err := parseLabels("--label", c.Label)
	if err != nil {
		return err
	}
	spec := &warrenv1.VolumeSpec{Name: c.Name + c.Flag, Options: options, Labels: labels, Mirrored: c.Mirrored, SizeBytes: int64(c.Size)}
	if spec.Name == "" {
		spec.Name = id.New()
	}
	if c.Driver != "local" {
		spec.Driver = c.Driver
	}
	WarnOfUnknownMirrors(ctx, s, spec)
	res, err := s.Volumes.CreateVolume(ctx, &warrenv1.CreateVolumeRequest{Spec: spec, Nodes: c.Node})
	if err != nil {
		return err
	}
	s.Warn(res.GetWarnings()...)
	if c.Mirrored && !c.Detach {
		result, err := c.settle(ctx, s, spec.GetName())
		if err != nil {
			return err
		}
		c.look().Streams(s).Err.Printf("%s", result)
	}
	return s.Print(res.GetVolume().GetSpec().GetName())
}

// VolumeLs is the command `volume ls`.
type VolumeLs struct {
	output.ListFlags `set:"columns={{.Name}}: {{.Size}}"`
	Filter           []string `short:"f" sep:"none" help:"Filter the list, such as node=n1. Keys: name (or a part of it), label, driver, node, mirrored=true, dangling=true (volumes that no service uses)." placeholder:"KEY=VALUE"`
}

// Help returns the text below the usage line.
func (VolumeLs) Help() string {
	return "A + after a size means that not all files have been counted, for example because a node does not answer. " +
		"A ? means that a mirrored volume is frozen or not mounted, or that its node does not answer. " +
		"Its percentage is the one that df shows, and can be ten seconds old. " +
		"The first node of a mirrored volume is the one on which its tasks run.\n\n" +
		"Example:\n\n    warrenctl volume ls --filter dangling=true"
}

// Volumes describes how commands list and show volumes.
var Volumes = command.Completed("volume", &command.Kind[*warrenv1.VolumeEntry]{
	All: func(ctx context.Context, s *command.Session) ([]*warrenv1.VolumeEntry, error) {
		return s.ListVolumes(ctx, false)
	},
	Get: func(ctx context.Context, s *command.Session, name string) (*warrenv1.VolumeEntry, error) {
		res, err := s.Volumes.GetVolume(ctx, &warrenv1.GetVolumeRequest{Name: name})
		if err != nil {
			return nil, err
		}
		return res.GetEntry(), nil
	},
	Name: func(e *warrenv1.VolumeEntry) string { return e.GetVolume().GetSpec().GetName() },
	Filters: command.Filters[*warrenv1.VolumeEntry]{
		"name": func(e *warrenv1.VolumeEntry, v string) bool {
			return strings.Contains(e.GetVolume().GetSpec().GetName(), v)
		},
		"label":  volumeHasLabel,
		"label!": func(e *warrenv1.VolumeEntry, v string) bool { return !volumeHasLabel(e, v) },
		"driver": func(e *warrenv1.VolumeEntry, v string) bool { return v == view.VolumeDriver(e.GetVolume().GetSpec()) },
		"dangling": func(e *warrenv1.VolumeEntry, v string) bool {
			dangling, err := strconv.ParseBool(v)
			return err == nil && dangling == (len(e.GetServices()) == 0)
		},
		"node": func(e *warrenv1.VolumeEntry, v string) bool {
			return slices.ContainsFunc(e.GetCopies(), func(c *warrenv1.VolumeCopyEntry) bool {
				return c.GetHostname() == v || strings.HasPrefix(c.GetCopy().GetNodeId(), v)
			}) || slices.ContainsFunc(e.GetMirror().GetCopies(), func(c *warrenv1.MirrorCopyEntry) bool {
				return c.GetHostname() == v || strings.HasPrefix(c.GetNodeId(), v)
			})
		},
		"mirrored": func(e *warrenv1.VolumeEntry, v string) bool {
			mirrored, err := strconv.ParseBool(v)
			return err == nil && mirrored == e.GetVolume().GetSpec().GetMirrored()
		},
	},
	Words: command.FilterWords{"dangling": {"true", "false", "1", "0"}, "mirrored": {"true", "false", "1", "0"}},
	Table: view.Volumes,
	Page: func(_ context.Context, s *command.Session, e *warrenv1.VolumeEntry) string {
		return view.Volume(e, s.Now())
	},
	// Templates can use the same fields as with Docker: {{.Name}} instead of {{.Volume.Spec.Name}}.
	Fields: func(e *warrenv1.VolumeEntry) any {
		spec := e.GetVolume().GetSpec()
		return struct {
			*warrenv1.Volume
			Name, Driver    string
			Options, Labels map[string]string
			Copies          []*warrenv1.VolumeCopyEntry
			Services        []string
			Mirror          *warrenv1.MirrorEntry
		}{e.GetVolume(), spec.GetName(), view.VolumeDriver(spec), spec.GetOptions(), spec.GetLabels(), e.GetCopies(), e.GetServices(), e.GetMirror()}
	},
})

func volumeHasLabel(e *warrenv1.VolumeEntry, label string) bool {
	return command.HasLabel(e.GetVolume().GetSpec().GetLabels(), label)
}

// Run runs the command.
func (c *VolumeLs) Run(ctx context.Context, s *command.Session) error {
	sized := *Volumes
	sized.All = func(ctx context.Context, s *command.Session) ([]*warrenv1.VolumeEntry, error) {
		if c.Quiet || c.Output == "name" {
			return s.ListVolumes(ctx, false)
		}
		return s.ListAllVolumes(ctx)
	}
	all, err := sized.List(ctx, s, c.ListFlags, c.Filter)
	if err != nil {
		return err
	}
	var unknown []string
	for _, e := range all {
		if name := e.GetVolume().GetSpec().GetName(); view.IsUnknown(e) && !slices.Contains(unknown, name) {
			unknown = append(unknown, name)
		}
	}
	if c.Format != "" || c.Output != "table" && c.Output != "wide" {
		return nil
	}
	s.Warn(view.FullMirrors(all...)...)
	if len(unknown) > 0 {
		s.Err.Printf("Services do not use unknown volumes: a node has reported them, but the cluster did not create them. If you know where they come from, run `warrenctl volume adopt %s`.", strings.Join(unknown, " "))
	}
	return nil
}

// VolumeAdopt is the command `volume adopt`.
type VolumeAdopt struct {
	command.Planned
	Node    string   `short:"n" complete:"node" help:"Node whose volume to adopt. Needed if several nodes have a volume with this name." placeholder:"NODE"`
	Volumes []string `arg:"" name:"volume" help:"Name."`
}

// Help returns the text below the usage line.
func (VolumeAdopt) Help() string {
	return "A node can have volumes of another cluster, or volumes that are newer than the backup from which the cluster was restored. " +
		"`volume ls` shows them as unknown. Services ignore such volumes until you adopt them. Adopt a volume only if you know where " +
		"it comes from: a stolen node could pretend to have it, in order to receive your tasks and their secrets.\n\n" +
		"Example:\n\n    warrenctl volume adopt pgdata"
}

// Run runs the command.
func (c *VolumeAdopt) Run(ctx context.Context, s *command.Session) error {
	return command.ForEach(c.Volumes, func(name string) error {
		res, err := s.Volumes.AdoptVolume(ctx, &warrenv1.AdoptVolumeRequest{Name: name, Node: c.Node})
		if err != nil {
			return err
		}
		return s.Print(res.GetVolume().GetSpec().GetName())
	})
}

// VolumeInspect is the command `volume inspect`.
type VolumeInspect struct {
	output.InspectFlags
	Volumes []string `arg:"" name:"volume" complete:"volume" help:"Name."`
}

// Run runs the command.
func (c *VolumeInspect) Run(ctx context.Context, s *command.Session) error {
	return Volumes.Inspect(ctx, s, c.InspectFlags, c.Volumes)
}

// VolumeDescribe is the command `volume describe`.
type VolumeDescribe struct {
	output.DescribeFlags
	Volumes []string `arg:"" name:"volume" complete:"volume" help:"Name."`
}

// Run runs the command.
func (c *VolumeDescribe) Run(ctx context.Context, s *command.Session) error {
	return Volumes.Inspect(ctx, s, c.Inspect(), c.Volumes)
}

// VolumeRm is the command `volume rm`.
type VolumeRm struct {
	command.Planned
	Force   bool     `short:"f" help:"Do not fail if a volume does not exist. Also remove a mirrored volume in the state \"recovering\". A volume has this state after a cluster restore, until both of its nodes have reported on their copies."`
	Node    string   `short:"n" complete:"node" help:"Delete only the copy on this node." placeholder:"NODE"`
	Volumes []string `arg:"" name:"volume" complete:"volume" help:"Name."`
}

// Help returns the text below the usage line.
func (VolumeRm) Help() string {
	return "Deletes the data on all nodes. Nodes that are not connected delete their data when they return. A volume that a service uses is never deleted."
}

// Run runs the command.
func (c *VolumeRm) Run(ctx context.Context, s *command.Session) error {
	defer watchCopies(ctx, s)("")
	return command.ForEach(c.Volumes, func(name string) error {
		err := deleteVolume(ctx, s, &warrenv1.DeleteVolumeRequest{Name: name, Node: c.Node, Force: c.Force})
		if c.Force && connect.CodeOf(err) == connect.CodeNotFound {
			return nil
		}
		return err
	})
}

// deleteVolume deletes a volume, or only its copy on a node, and prints the name of the volume.
func deleteVolume(ctx context.Context, s *command.Session, req *warrenv1.DeleteVolumeRequest) error {
	name := req.GetName()
	res, err := s.Volumes.DeleteVolume(ctx, req)
	if err != nil {
		return err
	}
	if away := res.GetUnreachableNodes(); len(away) > 0 {
		s.Err.Printf("These nodes are not connected: %s. They delete their data of volume %s when they return.", strings.Join(away, ", "), name)
	}
	return s.Print(name)
}

// VolumePrune is the command `volume prune`.
type VolumePrune struct {
	All    bool     `short:"a" help:"Delete all volumes that no service uses. As in Docker, named volumes need this flag. Anonymous volumes are always deleted with their tasks."`
	Filter []string `sep:"none" help:"Delete only volumes with this label (label=KEY or label=KEY=VALUE), or without it (label!=KEY)." placeholder:"KEY=VALUE"`
	DryRun bool     `help:"Show what would be deleted, without deleting it."`
	Force  bool     `short:"f" help:"Do not ask for confirmation."`
	Output string   `short:"o" enum:"table,json,yaml" default:"table" help:"Output format: table, json or yaml." placeholder:"FORM"`
}

// Help returns the text below the usage line.
func (VolumePrune) Help() string {
	return "Without --all, the command deletes nothing: it only shows how many volumes no service uses. A volume is in use as long as a " +
		"service has a mount for it, even if the service has no tasks. Volumes that Warren has created for bind mounts in Compose " +
		"files, such as ./data, are kept.\n\n" +
		"Examples:\n\n    warrenctl volume prune --all --dry-run\n    warrenctl volume prune --all --filter label!=keep"
}

var pruneFilters = command.Filters[*warrenv1.VolumeEntry]{"label": volumeHasLabel, "label!": Volumes.Filters["label!"]}

// Run runs the command.
func (c *VolumePrune) Run(ctx context.Context, s *command.Session) error {
	// As in Docker, the filter all=true means the same as the flag --all.
	filter := slices.DeleteFunc(slices.Clone(c.Filter), func(f string) bool {
		all := f == "all=true" || f == "all=1"
		c.All = c.All || all
		return all
	})
	if !c.DryRun && !c.Force && s.InputTerminal() == nil {
		return failure.Usagef("there is no terminal for the confirmation: give --force")
	}
	res, err := s.Volumes.PruneVolumes(ctx, &warrenv1.PruneVolumesRequest{DryRun: true})
	if err != nil {
		return err
	}
	entries, err := pruneFilters.Apply(res.GetVolumes(), filter, nil)
	if err != nil {
		return err
	}
	NoteKeptFolders(s, res.GetKeptFolders())
	if !c.All && len(entries) > 0 {
		s.Err.Printf("%s Delete these volumes with --all.", view.PrunedVolumes(entries, view.Unused))
		entries = nil
	}
	if !c.DryRun && len(entries) > 0 {
		if !c.Force {
			if err := (output.ListFlags{Output: "table"}).List(s.Err, view.Volumes(entries, s.Now())); err != nil {
				return err
			}
			s.Err.Printf("%s", view.PrunedVolumes(entries, view.WouldDelete))
			got, err := s.Ask(ctx, "Delete them with their data? [y/N]")
			if err != nil {
				return err
			}
			if word := strings.ToLower(got); word != "y" && word != "yes" {
				s.Err.Printf("Nothing was deleted.")
				return nil
			}
		}
		// Delete exactly the volumes that the user has seen in the list. In the meantime, more
		// volumes may have become unused, and a service may have started to use a volume of the
		// list.
		var failed error
		if entries, failed = c.delete(ctx, s, entries); failed != nil {
			return errors.Join(c.show(s, entries), failed)
		}
	}
	return c.show(s, entries)
}

// delete deletes volumes and returns those that it has deleted.
func (c *VolumePrune) delete(ctx context.Context, s *command.Session, entries []*warrenv1.VolumeEntry) ([]*warrenv1.VolumeEntry, error) {
	byName := map[string]*warrenv1.VolumeEntry{}
	for _, e := range entries {
		byName[e.GetVolume().GetSpec().GetName()] = e
	}
	return command.Collect(slices.Sorted(maps.Keys(byName)), func(name string) (*warrenv1.VolumeEntry, error) {
		_, err := s.Volumes.DeleteVolume(ctx, &warrenv1.DeleteVolumeRequest{Name: name})
		return byName[name], err
	})
}

// show prints which volumes were deleted, or would be deleted.
func (c *VolumePrune) show(s *command.Session, entries []*warrenv1.VolumeEntry) error {
	table := view.Volumes(entries, s.Now())
	if c.Output != "table" {
		return output.ListFlags{Output: c.Output}.List(s.Out, table)
	}
	summary := view.Deleted
	if c.DryRun {
		summary = view.WouldDelete
	}
	var err error
	if len(entries) > 0 {
		err = output.ListFlags{Output: "table"}.List(s.Out, table)
	}
	return errors.Join(err, s.Print(view.PrunedVolumes(entries, summary)))
}
