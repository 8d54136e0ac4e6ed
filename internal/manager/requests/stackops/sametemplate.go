package stackops

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// keepSameTemplate returns the admitted spec of a service with the template that it has now, if the deploy
// describes the same tasks in another way. Otherwise the deploy would run jobs again and restart services.
// `docker` and `warrenctl` convert the same file differently, and add a digest only if the registry answers.
func keepSameTemplate(s state.Snapshot, before *warrenv1.Service, spec *warrenv1.ServiceSpec, rollback bool) *warrenv1.ServiceSpec {
	current := before.GetSpec().GetTask()
	if before == nil || proto.Equal(current, spec.GetTask()) || !sameImage(s, before, spec, rollback) ||
		!proto.Equal(canonical(s, current), canonical(s, spec.GetTask())) {
		return spec
	}
	spec = proto.CloneOf(spec)
	spec.Task = proto.CloneOf(current)
	return spec
}

// sameImage reports whether a spec names the image that a service has.
func sameImage(s state.Snapshot, before *warrenv1.Service, spec *warrenv1.ServiceSpec, rollback bool) bool {
	given, has := spec.GetTask().GetContainer().GetImage(), before.GetSpec().GetTask().GetContainer().GetImage()
	if given == has {
		return true
	}
	if tagged(given) != tagged(has) || specs.ImagePinned(spec) && digestOf(has) != "" {
		return false
	}
	wanted := cmp.Or(digestOf(given), s.PushedFor(spec.GetLabels()[specs.StackLabel], given).GetDigest())
	if wanted == "" { // each image of the tag fits, but a rollback must undo the deploy that has chosen one
		return !rollback && specs.TaggedImage(has) != ""
	}
	return wanted == cmp.Or(digestOf(has), s.Revision(before.GetMeta().GetId(), before.GetRevision()).GetImageDigest())
}

func digestOf(image string) string {
	_, digest, _ := strings.Cut(image, "@")
	return digest
}

// canonical returns a template without its image, in a form that does not depend on the client: defaults
// are filled in, and lists whose order has no effect are sorted.
func canonical(s state.Snapshot, template *warrenv1.TaskSpec) *warrenv1.TaskSpec {
	template = proto.CloneOf(template)
	c := template.GetContainer()
	c.Image = ""
	for _, capabilities := range [][]string{c.GetCapAdd(), c.GetCapDrop()} {
		for i, name := range capabilities {
			capabilities[i] = strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		}
		slices.Sort(capabilities)
	}
	for _, m := range c.GetMounts() {
		m.Volume = cmp.Or(m.GetVolume(), &warrenv1.VolumeMount{})
		m.Volume.Driver = cmp.Or(m.GetVolume().GetDriver(), "local")
		if s.VolumeByName(m.GetSource()) != nil { // the labels apply only to a new volume
			m.Volume.Labels = nil
		}
	}
	for _, use := range c.GetSecrets() {
		use.Mode, use.Target = cmp.Or(use.GetMode(), 0o444), specs.SecretTarget(use)
	}
	slices.SortStableFunc(c.GetSecrets(), func(a, b *warrenv1.SecretUse) int { return cmp.Compare(a.GetTarget(), b.GetTarget()) })
	slices.SortStableFunc(c.GetHosts(), func(a, b *warrenv1.HostEntry) int { return cmp.Compare(a.GetName(), b.GetName()) })
	slices.SortStableFunc(c.GetUlimits(), func(a, b *warrenv1.Ulimit) int { return cmp.Compare(a.GetName(), b.GetName()) })
	slices.SortStableFunc(template.GetHostPorts(), func(a, b *warrenv1.PortSpec) int {
		return cmp.Or(cmp.Compare(a.GetPublished(), b.GetPublished()), cmp.Compare(a.GetProtocol(), b.GetProtocol()))
	})
	return template
}

// withoutUnusedShareable returns the spec without ipc: shareable if the service lacks this setting, and
// no service or schedule of the deploy needs it. Otherwise it returns nil. Version 0.3.0 ignored the
// setting, and it changes nothing for the program itself, so it is not worth a restart.
func (p *stackPlan) withoutUnusedShareable(before *warrenv1.Service, spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	ipc := func(of *warrenv1.ServiceSpec) string { return of.GetTask().GetSharing().GetIpc() }
	if before == nil || ipc(before.GetSpec()) != "" || ipc(spec) != specs.Shareable {
		return nil
	}
	guest := func(other *warrenv1.ServiceSpec) bool { return specs.ProviderOf(ipc(other)) == spec.GetName() }
	if slices.ContainsFunc(p.spec.GetServices(), guest) ||
		slices.ContainsFunc(p.spec.GetSchedules(), func(s *warrenv1.ScheduleSpec) bool { return guest(s.GetJob()) }) {
		return nil
	}
	spec = proto.CloneOf(spec)
	spec.Task.Sharing.Ipc = ""
	if proto.Size(spec.GetTask().GetSharing()) == 0 {
		spec.Task.Sharing = nil
	}
	return spec
}
