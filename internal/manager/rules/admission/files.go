package admission

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// assignFiles checks the mounts of files that travel with a stack, and returns the spec with the secrets
// that contain them. Only services and schedules of this stack can mount them, and only a deploy can give
// them to a service.
func assignFiles(s state.Snapshot, before *warrenv1.Service, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	c := spec.GetTask().GetContainer()
	if len(c.GetMounts())+len(c.GetSecrets()) == 0 {
		return spec, nil
	}
	spec = proto.CloneOf(spec)
	specs.UseFiles(spec.GetTask().GetContainer())
	var broken problems
	for _, m := range c.GetMounts() {
		name := specs.MountedFiles(m)
		if name == "" {
			continue
		}
		stack := s.Secret(specs.SecretID(specs.FilesKind, name)).GetSpec().GetLabels()[specs.StackLabel]
		scheduled := before == nil && spec.GetLabels()[specs.ScheduleLabel] != "" // see CheckScheduledFiles
		if stack == "" || stack != spec.GetLabels()[specs.StackLabel] || !scheduled && !hasFiles(s, spec.GetName(), name) {
			broken.foreignFiles(m)
		}
	}
	return spec, broken.err()
}

// CheckScheduledFiles checks that a job mounts only the files that the stored schedule has.
func CheckScheduledFiles(s state.Snapshot, schedule string, run *warrenv1.ServiceSpec) error {
	job := s.Schedule(schedule).GetSpec().GetJob()
	var broken problems
	for _, m := range run.GetTask().GetContainer().GetMounts() {
		if name := specs.MountedFiles(m); name != "" && !mountsFiles(job.GetTask(), name) {
			broken.foreignFiles(m)
		}
	}
	return broken.err()
}

func (p *problems) foreignFiles(m *warrenv1.Mount) {
	p.add("mount.files", "", "the files for %s belong to a stack, and only its deploys can give them to a service: "+
		"add the mount to its Compose file, and run `warrenctl stack deploy`", m.GetTarget())
}

// hasFiles reports whether a service mounts files, or has done so in a stored revision. A deploy admits
// its services to a state that already has their new specs.
func hasFiles(s state.Snapshot, service, name string) bool {
	stored := s.ServiceByName(service)
	return stored != nil && (mountsFiles(stored.GetSpec().GetTask(), name) ||
		slices.ContainsFunc(Revisions(s, stored), func(r *warrenv1.Revision) bool { return mountsFiles(r.GetTask(), name) }))
}

func mountsFiles(task *warrenv1.TaskSpec, name string) bool {
	return slices.ContainsFunc(task.GetContainer().GetMounts(), func(m *warrenv1.Mount) bool { return specs.MountedFiles(m) == name })
}
