package restoreops

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/backup/content"
	"github.com/cuemby/warren/internal/manager/requests/folderops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// adapt fits the saved content to this cluster. Its error lists all objects that the user must create first.
func (r *restore) adapt(s state.Snapshot) error {
	spec := r.saved.GetSpec()
	var missing []string
	for _, service := range spec.GetServices() {
		loads := slices.ContainsFunc(r.targets, func(to *target) bool { return to.part.GetService() == service.GetName() })
		if (r.deploys() || loads) && !r.findImage(s, service) {
			missing = append(missing, "image "+service.GetTask().GetContainer().GetImage()+
				": push it with `warrenctl image push`, or keep the present services with --data-only")
		}
	}
	if r.deploys() {
		missing = append(missing, r.missingObjects(s)...)
		r.adaptVolumes(s)
		r.adaptSchedules(s)
		for _, v := range r.saved.GetValues() {
			if files, _ := content.Files(v); files.GetBlobDigest() != "" && r.backup.Record.GetBlobs()[files.GetBlobDigest()] == "" {
				r.warn("the backup lacks large files of the deploy: if tasks wait for them, deploy the stack again")
			}
		}
	}
	if slices.Sort(missing); len(missing) > 0 {
		return refusal.NotPossible("stack %s needs objects that are not in its backups; create them, and restore again:\n  %s",
			r.stack, strings.Join(slices.Compact(missing), "\n  "))
	}
	return nil
}

// findImage reports false if a service needs a pushed image that the cluster lacks.
func (r *restore) findImage(s state.Snapshot, service *warrenv1.ServiceSpec) bool {
	saved, present := r.saved.GetRevisions()[service.GetName()], s.ServiceByName(service.GetName())
	same := func(of *warrenv1.Revision) bool { return of.GetImageDigest() == saved.GetImageDigest() }
	if !saved.GetPushed() || s.IsPushed(saved.GetImageDigest()) || present != nil && slices.ContainsFunc(admission.Revisions(s, present), same) {
		return true
	}
	if r.Images.Held != nil {
		for _, held := range r.Images.Held() {
			if held.GetDigest() == saved.GetImageDigest() {
				return true
			}
		}
	}
	// Fall back to the pushed image with the same tag, because a rebuilt image has another digest.
	// Do not fall back if the service still exists: the tag then refers to a newer version.
	tag, _, _ := strings.Cut(service.GetTask().GetContainer().GetImage(), "@")
	if present != nil || s.PushedFor(r.stack, tag) == nil {
		return false
	}
	service.Task.Container.Image, saved.ImageDigest = tag, ""
	r.warn("%s: the pushed image %s is not the same build as at the time of the backup", service.GetName(), tag)
	return true
}

// missingObjects returns the external objects of the stack that do not exist, each with its remedy.
func (r *restore) missingObjects(s state.Snapshot) (missing []string) {
	add := func(kind, name, arguments string) {
		missing = append(missing, fmt.Sprintf("%s %s: `warrenctl %[1]s create %[2]s%s`", kind, name, arguments))
	}
	spec := r.saved.GetSpec()
	var secrets []string
	for v := range specs.StackSecrets(spec) {
		secrets = append(secrets, v.ID)
	}
	for _, program := range r.programs {
		secrets = slices.AppendSeq(secrets, specs.RouteSecretIDs(program))
		for name := range specs.Networks(program) {
			if admission.Network(s, name) == nil && named(spec.GetNetworks(), name) == nil {
				add("network", name, "")
			}
		}
	}
	for _, secret := range secrets {
		if kind, name, _ := strings.Cut(secret, "/"); s.Secret(secret) == nil && len(r.saved.ValuesOf(secret)) == 0 {
			add(kind, name, " FILE")
		}
	}
	for _, name := range spec.GetExternalVolumes() {
		if s.VolumeByName(name) == nil && len(r.targetsOf(name)) == 0 {
			add("volume", name, "")
		}
	}
	return missing
}

// adaptVolumes handles the volumes that begin empty, because neither the backup nor the cluster has
// their data. Jobs and migrations that mount them run again, because they may fill them.
func (r *restore) adaptVolumes(s state.Snapshot) {
	for _, spec := range r.saved.GetSpec().GetVolumes() {
		name := spec.GetName()
		volume := s.VolumeByName(name)
		if len(r.targetsOf(name)) > 0 || !specs.IsLocalVolume(spec.GetOptions()) || len(reachableCopies(s, volume)) > 0 {
			continue
		}
		if volume == nil {
			r.checkMirror(s, &warrenv1.Volume{Spec: spec})
		}
		for _, user := range r.usersOf(name) {
			if r.copy == nil {
				r.warn("volume %s is not in the backup, and no node that is up has its data", name)
			} else if !r.copy.req.GetNoData() {
				r.warn("volume %s begins empty, because backups do not contain it", name)
			}
			if saved := r.saved.GetRevisions()[user.GetName()]; saved != nil {
				saved.Ended = false
			}
		}
	}
}

// checkMirror makes a new volume a plain one if the cluster cannot mirror it.
func (r *restore) checkMirror(s state.Snapshot, volume *warrenv1.Volume, writer ...*warrenv1.Node) {
	if !volume.GetSpec().GetMirrored() {
		return
	}
	if _, err := mirroring.Plan(s, volume, writer); err != nil {
		r.warn("volume %s is restored without a second copy: %v", volume.GetSpec().GetName(), err)
		volume.Spec.Mirrored, volume.Spec.SizeBytes = false, 0
	}
}

// adaptSchedules pauses the jobs of a stack that comes from another cluster. In a drill, they would send
// the same mails as those of the real stack.
func (r *restore) adaptSchedules(s state.Snapshot) {
	for _, schedule := range r.saved.GetSpec().GetSchedules() {
		if r.req.GetBackup().GetFrom() != nil && s.Schedule(schedule.GetName()) == nil && !schedule.GetPaused() {
			schedule.Paused = true
			r.warn("schedule %s is paused until the next deploy, or until `warrenctl schedule resume %[1]s`", schedule.GetName())
		}
	}
}

// pinPath moves the services that mount a path of a node to the nodes that receive its files. They get
// the constraints that a deploy would derive from the record of the folder.
func (r *restore) pinPath(s state.Snapshot, source string) {
	pinned := &warrenv1.Folder{}
	for n := range s.Nodes() {
		if slices.ContainsFunc(r.targetsOf(source), func(to *target) bool { return to.GetNodeId() == n.GetMeta().GetId() }) {
			pinned.Nodes = append(pinned.Nodes, s.Hostname(n.GetMeta().GetId()))
		} else {
			pinned.LackingNodes = append(pinned.LackingNodes, s.Hostname(n.GetMeta().GetId()))
		}
	}
	for _, folder := range r.saved.GetFolders() {
		if folder.GetKind() == warrenv1.FolderKind_FOLDER_KIND_NODE && within(folder.GetNodePath(), source) {
			folder.Nodes, folder.LackingNodes = pinned.GetNodes(), pinned.GetLackingNodes()
		}
	}
	for _, user := range r.usersOf(source) {
		for _, constraint := range folderops.Constraints(pinned) {
			if !specs.IsGlobal(user) && !slices.Contains(user.GetPlacement().GetConstraints(), constraint) {
				user.Placement = cmp.Or(user.GetPlacement(), &warrenv1.Placement{})
				user.Placement.Constraints = append(user.Placement.Constraints, constraint)
			}
		}
	}
}

// unpinPath removes the constraints that have kept services on the nodes with a path.
func (r *restore) unpinPath(source string) {
	for _, folder := range r.saved.GetFolders() {
		derived := func(constraint string) bool { return slices.Contains(folderops.Constraints(folder), constraint) }
		for _, user := range r.usersOf(source) {
			if within(folder.GetNodePath(), source) && user.GetPlacement() != nil {
				user.Placement.Constraints = slices.DeleteFunc(user.Placement.Constraints, derived)
			}
		}
	}
}

// named returns the element with this name, or nil.
func named[T interface{ GetName() string }](all []T, name string) (found T) {
	if i := slices.IndexFunc(all, func(o T) bool { return o.GetName() == name }); i >= 0 {
		return all[i]
	}
	return found
}
