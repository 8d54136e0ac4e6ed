package reach

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// owner is the service or the schedule that has a mount. The name of a volume can contain that of the
// service, and the services of a schedule are named after its runs, such as report-17.
type owner struct {
	name    string
	nextRun uint64 // 0 for a service
}

// service returns the name of the service, or of the schedule's job for a run.
func (o owner) service(run uint64) string {
	if o.nextRun == 0 {
		return o.name
	}
	return fmt.Sprintf("%s-%d", o.name, run)
}

var digits = regexp.MustCompile(`^[0-9]{1,19}`)

// uses reports whether a mount uses a volume in any slot, and for a schedule, in any future run.
func (o owner) uses(m *warrenv1.Mount, volume string) bool {
	runs := []uint64{o.nextRun}
	for at := 0; o.nextRun > 0 && at < len(volume); at++ {
		rest, found := strings.CutPrefix(volume[at:], o.name+"-")
		if !found {
			continue
		}
		// More digits can follow the number of the run.
		for number := digits.FindString(rest); number != ""; number = number[:len(number)-1] {
			if run, _ := strconv.ParseUint(number, 10, 64); run > o.nextRun {
				runs = append(runs, run)
			}
		}
	}
	return slices.ContainsFunc(runs, func(run uint64) bool {
		_, uses := specs.UsesVolume(m, o.service(run), volume)
		return uses
	})
}

// volumeNames returns the volumes of a mount: that of the first slot, which the first task creates if
// it is missing, and all others that exist.
func (l *list) volumeNames(m *warrenv1.Mount, of owner) []string {
	first, err := specs.VolumeName(m, of.service(of.nextRun), 1)
	if !specs.IsNamedVolume(m) || err != nil {
		return nil
	}
	names := []string{first}
	if prefix, _, isTemplate := strings.Cut(m.GetSource(), "{{"); isTemplate {
		for v := range l.Volumes() {
			if name := v.GetSpec().GetName(); name != first && strings.HasPrefix(name, prefix) && of.uses(m, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

func (l *list) mount(m *warrenv1.Mount, of owner) {
	mode, files, options := Write, specs.MountedFiles(m), m.GetVolume().GetOptions()
	if m.GetReadOnly() {
		mode = Read
	}
	subpath := strings.TrimPrefix(path.Clean("/"+m.GetVolume().GetSubpath()), "/")
	l.secret(specs.FilesKind, files, Read)
	l.storage(options, mode, subpath)
	for _, name := range l.volumeNames(m, of) {
		v := l.VolumeByName(name).GetSpec()
		if files != "" && files != specs.FilesName(v.GetLabels()[specs.StackLabel], v.GetFolder().GetPath()) {
			l.volume(name, Write, "") // the node copies these files into it, also for a read-only mount
		}
		l.volume(name, mode, subpath)
		if !specs.SameVolumeOptions(v.GetOptions(), options) {
			l.storage(v.GetOptions(), mode, subpath)
		}
		if folder := v.GetFolder().GetNodePath(); folder != "" {
			l.folders = append(l.folders, folder)
		}
	}
}

func (l *list) volume(name string, mode Mode, subpath string) {
	l.uses = append(l.uses, Use{Kind: Volume, Name: name, Text: "volume " + name, Mode: mode, Subpath: subpath})
}

// storage adds what a volume with these options mounts, if volumes with other names can mount it too.
func (l *list) storage(options map[string]string, mode Mode, subpath string) {
	if specs.IsLocalVolume(options) || options["type"] == "tmpfs" {
		return
	}
	words, flags := []string{fmt.Sprintf("the files %s (%s)", options["device"], options["type"])}, map[string]bool{}
	for option := range strings.SplitSeq(options["o"], ",") {
		key, value, _ := strings.Cut(strings.TrimSpace(option), "=")
		flags[key] = true
		if key == "addr" || key == "ip" {
			words = append(words, value)
		}
	}
	text := strings.Join(words, " of ")
	if flags["ro"] && !flags["rw"] {
		mode = Read
	}
	l.uses = append(l.uses, Use{Kind: Storage, Name: options["device"], Text: text, Mode: mode, Subpath: subpath})
}

// node adds the access to the node, except for the folders that an admin offers as volumes. Call it
// after the mounts were added.
func (l *list) node(task *warrenv1.TaskSpec) {
	offered := func(m *warrenv1.Mount) bool { return IsOffered(l.Snapshot, m.GetVolume().GetOptions()) }
	if slices.ContainsFunc(task.GetContainer().GetMounts(), offered) {
		task = proto.CloneOf(task)
		task.Container.Mounts = slices.DeleteFunc(task.GetContainer().GetMounts(), offered)
	}
	access := specs.HostAccess(task)
	for _, folder := range l.folders {
		if setting := "bind mount " + folder; !slices.Contains(access, setting) {
			access = append(access, setting)
		}
	}
	for _, setting := range access {
		l.add(Node, setting, setting)
	}
}

// IsOffered reports whether a volume with the same folder of the nodes exists. All operators can use
// this volume.
func IsOffered(s state.Snapshot, options map[string]string) bool {
	if specs.NodeFolder(options) == "" {
		return false
	}
	for v := range s.Volumes() {
		if specs.SameVolumeOptions(v.GetSpec().GetOptions(), options) {
			return true
		}
	}
	return false
}
