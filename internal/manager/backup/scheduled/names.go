package scheduled

import (
	"fmt"
	"regexp"
	"slices"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// names creates and recognizes the names of a schedule's files, such as
// cluster-backup-20261220T030000Z-17-k3v9x2ab.backup. A name contains the beginning of the
// cluster's id, because several clusters can share a folder or a bucket. The name of a volume's
// backup also contains the volume's name: an earlier schedule with the same name can have saved
// another volume, and the backups of that volume must stay. Before the cluster's id, it contains
// the beginning of the copy's data_id, if the copy has one: see the method outdated. The
// alphabetical order of the names is the order in which the runs started.
type names struct {
	prefix, suffix string
	data           string // "" or a dash and the beginning of the copy's data_id
	format         *regexp.Regexp
}

const (
	// A file name contains the first idBytes characters of an id. These are 40 random bits, 5 in
	// each character.
	idBytes = 8
	// A file name contains at most volumeBytes bytes of the volume's name, because a file name has
	// at most 255 bytes.
	volumeBytes = 100
)

// namesOf returns the names for the backups of a schedule. The copy is that of its volume, or nil.
func namesOf(s state.Snapshot, spec *warrenv1.ScheduleSpec, c *warrenv1.VolumeCopy) names {
	id := s.Cluster().GetMeta().GetId()
	n := names{prefix: spec.GetName() + "-", suffix: "-" + id[:min(idBytes, len(id))]}
	if spec.GetClusterBackup() != nil {
		n.suffix += ".backup"
	} else {
		volume := spec.GetVolumeBackup().GetVolume()
		n.suffix += "-" + volume[:min(volumeBytes, len(volume))] + ".tar.zst.age"
	}
	if data := c.GetDataId(); data != "" {
		n.data = "-" + data[:min(idBytes, len(data))]
	}
	n.format = regexp.MustCompile("^" + regexp.QuoteMeta(n.prefix) + `\d{8}T\d{6}Z-\d+(-[a-z0-9]{1,8})?` + regexp.QuoteMeta(n.suffix) + "$")
	return n
}

// of(run) returns the name of the run's file. The name contains the start time of the run, because
// the number is not unique: if the cluster is restored from a backup, later runs get the same
// numbers again.
func (n names) of(run *warrenv1.ScheduleRun) string {
	return fmt.Sprintf("%s%s-%d%s%s", n.prefix, run.GetStartedAt().AsTime().Format("20060102T150405Z"), run.GetNumber(), n.data, n.suffix)
}

// outdated returns the files to delete, oldest first, so that only `keep` backups of the schedule
// are left. It never returns the file `latest`, even if the clock was set back and this file is not
// the last one in alphabetical order. It also leaves out the last backup of each other copy of the
// volume. For example, a node was lost, and the new copy began empty: its backups must not replace
// the last good one.
func (n names) outdated(files []string, latest string, keep int) []string {
	var others []string
	last := map[string]string{} // by the copy's data
	for _, name := range slices.Sorted(slices.Values(files)) {
		if match := n.format.FindStringSubmatch(name); match != nil && name != latest {
			others = append(others, name)
			last[match[1]] = name
		}
	}
	delete(last, n.data)
	return slices.DeleteFunc(others[:max(0, len(others)-(keep-1))], func(name string) bool {
		return last[n.format.FindStringSubmatch(name)[1]] == name
	})
}
