package risks

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/dispatch/imagecopies"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// dataOf returns the copy of a volume that a task uses on its node, or nil. If there are several, it
// returns that of the first mount.
func (c *check) dataOf(t *warrenv1.Task) *warrenv1.VolumeCopy {
	template := c.Snapshot.Revision(t.GetServiceId(), t.GetRevision()).GetTask()
	volumes := slot.Volumes(c.Snapshot, t, template)
	for m := range specs.LocalVolumes(template) {
		if v := volumes[m.GetSource()]; v != nil && specs.IsLocalVolume(v.GetSpec().GetOptions()) && !v.GetSpec().GetMirrored() {
			if data := c.Snapshot.VolumeCopy(v.GetMeta().GetId(), t.GetNodeId()); data != nil {
				return data
			}
		}
	}
	return nil
}

// writtenFolder returns a path of the node to which the tasks of a template can write, or "".
func writtenFolder(template *warrenv1.TaskSpec) string {
	for m := range specs.WrittenMounts(template) {
		if m.GetType() == warrenv1.MountType_MOUNT_TYPE_BIND {
			return m.GetSource()
		}
	}
	return ""
}

// hasData reports whether a copy of a volume contains data that tasks may use.
func hasData(c *warrenv1.VolumeCopy) bool {
	return c.GetStored() && state.Usable(c) && c.GetUnknown() == nil
}

// isOnlyCopy reports whether no other node has data of the same volume.
func (c *check) isOnlyCopy(data *warrenv1.VolumeCopy) bool {
	for other := range c.Snapshot.VolumeCopies(data.GetVolumeId()) {
		if other.GetNodeId() != data.GetNodeId() && hasData(other) {
			return false
		}
	}
	return true
}

// volumeRisks returns the volumes whose only copy is on a node.
func (c *check) volumeRisks(n *warrenv1.Node) (risks []*warrenv1.Risk) {
	for data := range c.Snapshot.VolumeCopiesByNode(n.GetMeta().GetId()) {
		spec := c.Snapshot.Volume(data.GetVolumeId()).GetSpec()
		if !hasData(data) || !specs.IsLocalVolume(spec.GetOptions()) || spec.GetMirrored() || !c.isOnlyCopy(data) ||
			stackcopy.Contains(c.Snapshot, spec) {
			continue
		}
		r := &warrenv1.Risk{
			Cause: warrenv1.RiskCause_RISK_CAUSE_VOLUME, Effect: down, Object: warrenv1.EventObject_EVENT_OBJECT_VOLUME, Name: data.GetVolumeName(),
			Message: "volume " + data.GetVolumeName() + " has its only copy on this machine, and ", Remedy: c.volumeRemedy(data, n),
		}
		switch b := stackdata.VolumeBackup(c.Snapshot, data.GetVolumeName(), data).VolumeBackup; {
		case b == nil && c.scheduleOf(data.GetVolumeName()) != "":
			r.Message += "schedule " + c.scheduleOf(data.GetVolumeName()) + " has not saved it yet"
		case b == nil:
			r.Message += "no scheduled backup"
		case b.GetManager() == n.GetFacts().GetHostname():
			r.Message += "its latest backup, too"
		default:
			r.Message += "a backup from " + texts.Time(b.GetAt().AsTime())
		}
		risks = append(risks, r)
	}
	slices.SortFunc(risks, func(a, b *warrenv1.Risk) int { return strings.Compare(a.GetName(), b.GetName()) })
	return risks
}

// volumeRemedy returns how the data of a copy survives its node n.
func (c *check) volumeRemedy(data *warrenv1.VolumeCopy, n *warrenv1.Node) string {
	return c.backupRemedy(data, n) + texts.WithPrefix("; ", c.mirrorProposal(data))
}

// backupRemedy returns how a backup limits the loss of a copy's node n.
func (c *check) backupRemedy(data *warrenv1.VolumeCopy, n *warrenv1.Node) string {
	name, host := data.GetVolumeName(), n.GetFacts().GetHostname()
	which := ""
	if !c.isOnlyCopy(data) {
		which = " --node " + texts.ShellWord(host)
	}
	b := stackdata.VolumeBackup(c.Snapshot, name, data)
	switch ofStack := c.stackRemedy(c.Snapshot.Volume(data.GetVolumeId()).GetSpec(), name, host); {
	case b.VolumeBackup == nil && c.scheduleOf(name) != "":
		return "make a backup now: `warrenctl schedule run " + c.scheduleOf(name) + "`"
	case ofStack != "" && (b.VolumeBackup == nil || b.Stack != ""):
		return ofStack
	case b.VolumeBackup == nil:
		return fmt.Sprintf("back it up to another place: `warrenctl volume backup %s%s --schedule @daily "+
			"--to s3://BUCKET/PREFIX --passphrase-file FILE`", name, which)
	case b.GetManager() == host:
		return fmt.Sprintf("back it up to another place, too: `warrenctl volume backup %s%s --name offsite-%[1]s --schedule @daily "+
			"--to s3://BUCKET/PREFIX --passphrase-file FILE`", name, which)
	}
	return "after the machine is lost, restore the backup on another node: `" + b.RestoreCommand(name, which) + "`"
}

const imageRemedy = "a second node gets a copy by itself if it is ready and not drained, has free disk space, and reaches this one: " +
	"see `warrenctl node ls`, `warrenctl system df --disks` and `warrenctl network check`"

// findImages finds the images that the cluster needs, and that only one node has.
func (c *check) findImages() {
	c.sole, c.pushed = map[string]string{}, map[string]bool{}
	if c.Images == nil {
		return
	}
	s, holders := c.Snapshot, map[string][]string{}
	for node, image := range c.Images {
		if n := s.Node(node); n != nil && !slot.Silent(n) && len(holders[image.GetDigest()]) < 2 {
			holders[image.GetDigest()] = append(holders[image.GetDigest()], node)
		}
	}
	stacks := map[string]string{} // by the digests of the images that contain their files
	for image := range s.FilesImages() {
		stacks[image.GetDigest()] = image.GetStack()
	}
	for _, image := range slices.Concat(imagecopies.Pushed(s), imagecopies.OfFiles(s), imagecopies.OfSchedules(s), imagecopies.OfServices(s)) {
		nodes := holders[image.Digest]
		if len(nodes) != 1 || c.sole[image.Digest] != "" {
			continue
		}
		c.sole[image.Digest], c.pushed[image.Digest] = nodes[0], image.Pushed
		name, _, _ := strings.Cut(image.Name, "@")
		r := &warrenv1.Risk{
			Cause: warrenv1.RiskCause_RISK_CAUSE_IMAGE, Effect: down, Object: warrenv1.EventObject_EVENT_OBJECT_IMAGE, Name: name,
			Message: "the pushed image " + name + " has its only copy on this machine", Remedy: imageRemedy,
		}
		if stack := stacks[image.Digest]; stack != "" {
			r.Object, r.Name = warrenv1.EventObject_EVENT_OBJECT_STACK, stack
			r.Message = "large files of stack " + stack + " have their only copy on this machine"
		}
		if s.NodeCount() == 1 {
			r.Remedy = "add a machine: `warrenctl machine add root@HOST`"
		}
		if !image.Pushed {
			if !c.admitsOther(image, nodes[0]) {
				continue
			}
			r.Effect, r.Message = degraded, "no other node has the image "+name+", so replacements depend on its registry"
		}
		c.ofNode[nodes[0]] = append(c.ofNode[nodes[0]], r)
	}
}

// admitsOther reports whether another node than the given one may run an image.
func (c *check) admitsOther(image imagecopies.Image, node string) bool {
	for n := range c.Snapshot.Nodes() {
		if n.GetMeta().GetId() != node && !slot.Silent(n) && image.Admits(n) {
			return true
		}
	}
	return false
}

// lostImage describes an image or files that a task needs, and that are gone with the task's node. It returns "" if
// there is none.
func (c *check) lostImage(t *warrenv1.Task) string {
	if len(c.sole) == 0 {
		return ""
	}
	s := c.Snapshot
	revision := s.Revision(t.GetServiceId(), t.GetRevision())
	for _, use := range revision.GetTask().GetContainer().GetSecrets() {
		id := specs.SecretID(use.GetKind(), use.GetName())
		version := cmp.Or(use.GetVersion(), specs.CurrentVersion(s.Secret(id)).GetNumber())
		if files := s.SecretData(state.SecretDataID(id, version)).GetFilesImage(); files != nil && c.sole[files.GetDigest()] == t.GetNodeId() {
			return "the large files that it mounts"
		}
	}
	for _, image := range specs.RevisionImages(revision) {
		if name, digest, _ := strings.Cut(image, "@"); c.pushed[digest] && c.sole[digest] == t.GetNodeId() {
			return "the pushed image " + name
		}
	}
	return ""
}
