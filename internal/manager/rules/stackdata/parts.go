package stackdata

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	frozen    = warrenv1.BackupMethod_BACKUP_METHOD_UNSPECIFIED // the node chooses a snapshot or a local copy
	byCommand = warrenv1.BackupMethod_BACKUP_METHOD_COMMAND
	asFiles   = warrenv1.BackupMethod_BACKUP_METHOD_FILES
	skipped   = warrenv1.BackupMethod_BACKUP_METHOD_NONE
)

// Part is one copy of a volume, one path of a node, or the output of one backup command. If the state
// has no id for the data, DataId is a substitute that begins with "at:".
type Part struct {
	*warrenv1.BackupPart
	NodeID string
	// Data is nil for a backup command.
	Data *warrenv1.NodeData
	// Copies has one element for each volume. For a mirrored volume, it describes the writer.
	Copies []*warrenv1.VolumeCopy
	// Command runs in Task. Task is nil while no task can run it.
	Command []string
	Task    *warrenv1.Task
	// Key is unique in the stack, and stays the same if the data moves. It names the repository.
	Key []string
}

// String describes the part for messages.
func (p Part) String() string {
	if p.GetNodePath() != "" {
		return p.GetNodePath()
	}
	return "volume " + strings.Join(Names(p.BackupPart), ", ")
}

// Names returns the names of a part's volumes, or its path.
func Names(p *warrenv1.BackupPart) (names []string) {
	if p.GetNodePath() != "" {
		return []string{p.GetNodePath()}
	}
	for _, v := range p.GetVolumes() {
		names = append(names, v.GetName())
	}
	return names
}

// Of returns the data of a stack, and a warning for all data that backups cannot contain. Data that
// the services exclude from backups has BACKUP_METHOD_NONE.
func Of(s state.Snapshot, stack string) (parts []Part, warnings []string) {
	return (&finder{Snapshot: s, stack: stack, commands: true}).find()
}

// Files is like Of, but returns the files of volumes instead of backup commands.
func Files(s state.Snapshot, stack string) (parts []Part, warnings []string) {
	return (&finder{Snapshot: s, stack: stack}).find()
}

// use is a mount of a service, or of the jobs of a schedule.
type use struct {
	*warrenv1.Mount
	spec    *warrenv1.ServiceSpec
	service *warrenv1.Service // nil for a schedule
}

func (u use) writes() bool { return !u.GetReadOnly() }
func (u use) whole() bool  { return u.GetVolume().GetSubpath() == "" }

type finder struct {
	state.Snapshot
	stack    string
	commands bool
	uses     []use
	paths    map[string][]use // by the path on the nodes
	parts    []Part
	warnings []string
}

func (f *finder) warn(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(f.warnings, text) {
		f.warnings = append(f.warnings, text)
	}
}

func (f *finder) find() ([]Part, []string) {
	f.paths = map[string][]use{}
	for service := range f.ServicesFrom("") {
		if scope.StackOf(service.GetSpec()) == f.stack && !service.GetRemoving() {
			f.addUses(service.GetSpec(), service)
		}
	}
	for schedule := range f.Schedules() {
		if spec := schedule.GetSpec(); scope.StackOf(spec) == f.stack && spec.GetJob() != nil {
			f.addUses(specs.ScheduledJob(spec, schedule.GetLastRun()+1), nil)
		}
	}
	for volume := range f.Volumes() {
		f.addVolume(volume)
	}
	f.addPaths()
	for _, p := range f.parts {
		p.Repository = repositoryName(p.Key)
	}
	return f.parts, f.warnings
}

var unsafeInName = regexp.MustCompile(`[^a-z0-9_-]+`)

// repositoryName returns a name for a key that is unique even on a file server that ignores case. Usual
// names of volumes stay as they are. All other names get a dot and a digest.
func repositoryName(key []string) string {
	name := strings.Trim(unsafeInName.ReplaceAllString(strings.ToLower(strings.Join(key, "-")), "-"), "-_")
	if name = name[:min(len(name), 80)]; len(key) == 1 && name == key[0] {
		return name
	}
	digest := sha256.Sum256([]byte(strings.Join(key, "\x00")))
	return fmt.Sprintf("%s.%x", cmp.Or(name, "data"), digest[:6])
}

func (f *finder) addUses(spec *warrenv1.ServiceSpec, service *warrenv1.Service) {
	for _, m := range spec.GetTask().GetContainer().GetMounts() {
		switch u := (use{m, spec, service}); {
		case specs.IsNamedVolume(m):
			f.uses = append(f.uses, u)
		case specs.IsFolderOfNode(m):
			f.usePath(m.GetSource(), u)
		case m.GetType() == warrenv1.MountType_MOUNT_TYPE_VOLUME && u.writes() && !specs.IsJob(spec) &&
			specs.BackupMethod(spec, m) != skipped:
			f.warn("the anonymous volume at %s of service %s is left out: give it a name", m.GetTarget(), spec.GetName())
		}
	}
	// Warn about volumes that the image declares only if the service has no writable mount. The
	// state does not record the paths of these volumes, so any writable mount might cover them.
	if specs.IsJob(spec) || len(slices.Collect(specs.WrittenMounts(spec.GetTask()))) > 0 {
		return
	}
	for t := range f.TasksByService(service.GetMeta().GetId()) {
		if runs(t) && !t.GetStatus().GetNoImageVolumes() {
			f.warn("the image of service %s may declare a volume, which is left out: if it has data, mount a named volume there",
				spec.GetName())
		}
	}
}

// method returns the backup method for a volume or path with these mounts. A mark (`backup: files`
// or `backup: none` in x-warren) applies only if a mount without a subpath has one, and if no
// writable mount needs a safer method.
func (f *finder) method(what string, uses []use) warrenv1.BackupMethod {
	marked, method := false, skipped
	for _, u := range uses {
		switch wish := specs.BackupMethod(u.spec, u.Mount); {
		case u.GetStep() != 0: // services cannot mark the mounts of their steps
		case wish == asFiles || wish == skipped:
			marked, method = marked || u.whole(), safer(method, wish)
		case u.writes() && len(u.spec.GetTask().GetSharing().GetVolumesFrom()) == 0: // inherited mounts have no marks
			method = frozen
		}
	}
	if !marked {
		return frozen
	}
	if method == frozen {
		f.warn("the setting `backup` of %s has no effect: give it to all mounts that can write there", what)
	}
	return method
}

// safer returns the method that protects data better.
func safer(a, b warrenv1.BackupMethod) warrenv1.BackupMethod {
	if a == frozen || b == skipped {
		return a
	}
	return b
}

func (f *finder) newPart(nodeID, name string, method warrenv1.BackupMethod) Part {
	return Part{NodeID: nodeID, Key: []string{name}, BackupPart: &warrenv1.BackupPart{
		Node: cmp.Or(f.Hostname(nodeID), nodeID), Method: method, DataId: "at:" + nodeID + ":" + name,
	}}
}
