package restoreops

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// loader returns the deploy of a loader: a temporary copy of the service whose backup command has
// written the part. The loader's volumes are empty, and volume i in its spec receives the data for
// targets[i]. The loader can neither reach nor change anything else.
func (r *restore) loader(part *warrenv1.BackupPart, targets []*target) (*stackops.Saved, error) {
	original := proto.CloneOf(named(r.saved.GetSpec().GetServices(), part.GetService()))
	if original == nil || len(r.restoreCommand(part)) == 0 {
		return nil, r.invalid("service " + part.GetService() + " has no restore-command")
	}
	name := fmt.Sprintf("%s-%d", slot.RestorePrefix(r.id), slices.Index(r.backup.Record.GetParts(), part))
	spec := &warrenv1.StackSpec{Networks: []*warrenv1.NetworkSpec{{Name: name, Internal: true}}}
	revision := cmp.Or(proto.CloneOf(r.saved.GetRevisions()[part.GetService()]), &statev1.SavedRevision{})
	revision.Ended = false
	loader := &stackops.Saved{Stack: r.stack, Temporary: true, StackContent: &statev1.StackContent{
		Spec: spec, Revisions: map[string]*statev1.SavedRevision{name: revision},
	}}
	volumes := map[*warrenv1.Mount]string{}
	for i, to := range targets {
		volume := fmt.Sprintf("%s_%s-%d", r.stack, name, i)
		spec.Volumes = append(spec.Volumes, &warrenv1.VolumeSpec{Name: volume})
		mounts := mountsOf(original, to.name)
		if len(mounts) == 0 || to.GetNodeId() != targets[0].GetNodeId() {
			return nil, r.invalid(fmt.Sprintf("service %s cannot mount %s together with its other volumes", part.GetService(), to))
		}
		for _, m := range mounts {
			volumes[m] = volume
		}
	}
	task := original.GetTask()
	for _, to := range r.targetsWhere(func(to *target) bool { return to.volume() == nil && !to.replaces }) {
		// The loader cannot mount this path, because the restore creates it only after the commit.
		task.Container.Mounts = slices.DeleteFunc(task.Container.Mounts, func(m *warrenv1.Mount) bool { return within(m.GetSource(), to.name) })
	}
	isolate(task, volumes)
	r.copySecrets(loader, name, task.GetContainer())
	// The restore-command may connect to the service by one of its names.
	aliases := []string{original.GetName()}
	for _, network := range original.GetNetworks() {
		aliases = append(aliases, network.GetAliases()...)
	}
	spec.Services = []*warrenv1.ServiceSpec{{
		Name: name, Task: task, Mode: &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: 1}},
		Networks: []*warrenv1.NetworkAttachment{{Network: name, Aliases: slices.Compact(slices.Sorted(slices.Values(aliases)))}},
		Placement: &warrenv1.Placement{
			Constraints: []string{"node.id == " + targets[0].GetNodeId()}, Platforms: original.GetPlacement().GetPlatforms(),
		},
	}}
	return loader, nil
}

// restoreCommand returns the restore command for a part. If the deployed service has the same
// backup command as the saved service, the deployed restore command takes precedence. Otherwise
// users could never correct a wrong restore command in an existing backup.
func (r *restore) restoreCommand(part *warrenv1.BackupPart) []string {
	then, now := named(r.saved.GetSpec().GetServices(), part.GetService()), r.Write.Store.Snapshot().ServiceByName(part.GetService()).GetSpec()
	if requests.InStack(now, r.stack) && slices.Equal(now.GetBackup().GetCommand(), then.GetBackup().GetCommand()) {
		then = now
	}
	return then.GetBackup().GetRestoreCommand()
}

// isolate removes everything from a template with which it could affect the running stack. `volumes` has
// new sources for some of its mounts.
func isolate(task *warrenv1.TaskSpec, volumes map[*warrenv1.Mount]string) {
	task.Network, task.HostPorts, task.Sharing, task.Log = 0, nil, nil, nil
	task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE}
	task.Reservations = nil // the running service has them
	for _, step := range task.GetPreStart() {
		step.Network = 0
	}
	c := task.GetContainer()
	c.Labels, c.DockerSocket = nil, 0
	c.StopGracePeriod = durationpb.New(max(c.GetStopGracePeriod().AsDuration(), loaderGrace))
	c.Mounts = slices.DeleteFunc(c.GetMounts(), func(m *warrenv1.Mount) bool {
		return specs.IsDockerMount(m) || volumes[m] == "" && m.GetVolume().GetFolder().GetFile() && specs.MountedFiles(m) == ""
	})
	for _, m := range c.GetMounts() {
		switch v := m.GetVolume(); {
		case volumes[m] != "":
			m.Source, m.Path, m.Volume = volumes[m], "", &warrenv1.VolumeMount{NoCopy: v.GetNoCopy(), Subpath: v.GetSubpath()}
		case v.GetFiles() != "" && (v.GetSubpath() == "" || v.GetFolder().GetFile()): // usually configuration
			m.Type, m.Source, m.Volume, m.ReadOnly = warrenv1.MountType_MOUNT_TYPE_FILES, v.GetFiles(), nil, true
		case m.GetType() == warrenv1.MountType_MOUNT_TYPE_VOLUME:
			m.Source, m.Path, m.Volume, m.ReadOnly = "", "", nil, false
		case m.GetType() == warrenv1.MountType_MOUNT_TYPE_BIND:
			m.ReadOnly = true
		}
	}
	specs.UseFiles(c)
}

// copySecrets gives a loader its own copies of the stack's secrets, configs and files, with the
// values from the backup. The current values in the cluster may differ.
func (r *restore) copySecrets(loader *stackops.Saved, prefix string, c *warrenv1.ContainerSpec) {
	for i, secret := range r.saved.GetSpec().GetSecrets() {
		spec, used := proto.CloneOf(secret.GetSpec()), false
		secretID := specs.SecretID(spec.GetKind(), spec.GetName())
		spec.Name = fmt.Sprintf("%s-%d", prefix, i)
		for _, u := range c.GetSecrets() {
			if requests.SecretIDOf(u) != secretID {
				continue
			}
			if specs.SecretTarget(u) != "" {
				u.Target = cmp.Or(u.GetTarget(), u.GetName())
			}
			u.Name, used = spec.GetName(), true
		}
		if !used {
			continue
		}
		for _, m := range c.GetMounts() {
			if specs.SecretID(specs.FilesKind, specs.MountedFiles(m)) == secretID {
				m.Source = spec.GetName()
			}
		}
		loader.Spec.Secrets = append(loader.Spec.Secrets, &warrenv1.StackSecret{Spec: spec})
		for _, v := range r.saved.ValuesOf(secretID) {
			loader.Values = append(loader.Values, &statev1.SavedValue{
				Secret: specs.SecretID(spec.GetKind(), spec.GetName()), Version: v.GetVersion(), Value: v.GetValue(),
			})
		}
	}
}
