package admission

import (
	"cmp"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/changes"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Admit checks the networks, secrets, volumes, devices, ports, routes and privileges in a service's
// spec against the state. The returned spec also contains the values that Warren chooses if the user
// has not set them, such as a host port or the version of a secret. `before` is the service before
// the update, or nil for a new service. If the service joins a network, the transaction also writes
// this network, so that nobody can delete the network at the same time. The same applies to secrets
// and volumes. Admit returns an *Error if the cluster cannot accept the spec.
func Admit(s state.Snapshot, t *state.Transaction, before *warrenv1.Service, spec *warrenv1.ServiceSpec) (*warrenv1.ServiceSpec, error) {
	if err := joinNetworks(s, t, before.GetSpec(), spec); err != nil {
		return nil, err
	}
	spec, err := assignFiles(s, before, spec)
	if err != nil {
		return nil, err
	}
	if spec, err = assignSecrets(s, t, before.GetSpec(), spec); err != nil {
		return nil, err
	}
	if spec, err = assignVolumes(s, t, before.GetSpec(), spec); err != nil {
		return nil, err
	}
	if spec, err = assignDevices(s, before.GetSpec(), spec); err != nil {
		return nil, err
	}
	if len(specs.Publications(spec)) > 0 {
		spec = proto.CloneOf(spec)
		keepHostPorts(before.GetSpec(), spec)
		if err := claimPorts(s, before, spec); err != nil {
			return nil, err
		}
	}
	if spec, err = resolveRoutes(s, before.GetSpec(), spec); err != nil {
		return nil, err
	}
	if err := claimRoutes(s, t, before, spec); err != nil {
		return nil, err
	}
	// This check must be the last one. It compares the new spec with the stored spec, which
	// contains the values that Warren has chosen. The steps above add these values to the new spec.
	return spec, checkPrivileged(s, before.GetSpec(), spec)
}

// Create adds a new service and its first revision to the transaction, and returns the service. It
// fails if the name is taken, or if Admit fails. rightsOf is the same as Revision.rights_of.
func Create(s state.Snapshot, t *state.Transaction, id string, spec *warrenv1.ServiceSpec, by, rightsOf, trace string) (*warrenv1.Service, error) {
	if existing := s.ServiceByName(spec.GetName()); existing != nil {
		return nil, NameTaken(existing)
	}
	admitted, err := Admit(s, t, nil, WithoutImagePlatforms(spec))
	if err != nil {
		return nil, err
	}
	service := NewService(id, admitted, by, trace)
	changes.Begin(s, service, changes.User, t.Now())
	if r := admitted.GetReplicated(); r != nil && r.GetReplicas() == 0 {
		// Without tasks, the result is already known. Storing it now saves a second raft write.
		outcome := progress.OutcomeOf(s, service, t.Now())
		changes.End(service, outcome.Result, outcome.Message)
	}
	revision := NewRevision(s, service, Image{Platforms: spec.GetPlacement().GetImagePlatforms(), RightsOf: rightsOf})
	if schedule := spec.GetLabels()[specs.ScheduleLabel]; schedule != "" { // requests.CheckRights checks the services of users
		if err := cmp.Or(CheckScheduledFiles(s, schedule, spec), checkScheduledImages(s, ProgramOf(service, revision))); err != nil {
			return nil, err
		}
	}
	t.Create(service)
	t.Create(revision)
	return service, nil
}

// NewService returns a service that still needs its first revision: see changes.Begin.
func NewService(id string, spec *warrenv1.ServiceSpec, by, trace string) *warrenv1.Service {
	return &warrenv1.Service{
		Meta: &warrenv1.Meta{Id: id}, Spec: spec, WrittenBy: by, Trace: trace,
		KeepsClients: true, ChecksRequests: true,
	}
}

// NewRevision returns a new revision with the service's current template. If the image has a tag, and a
// user has pushed an image with this name, the revision uses the pushed image, and nodes do not ask the
// registry.
func NewRevision(now state.Snapshot, s *warrenv1.Service, image Image) *warrenv1.Revision {
	r := &warrenv1.Revision{
		Meta:      &warrenv1.Meta{Id: state.RevisionID(s.GetMeta().GetId(), s.GetRevision())},
		ServiceId: s.GetMeta().GetId(), Number: s.GetRevision(), Task: s.GetSpec().GetTask(), WrittenBy: s.GetWrittenBy(),
		ImagePlatforms: image.Platforms, ChosenImage: image.Chosen, RightsOf: image.RightsOf,
		Steps: pushedStepImages(now, s.GetSpec()),
	}
	if image := s.GetSpec().GetTask().GetContainer().GetImage(); !strings.Contains(image, "@") {
		if pushed := now.PushedFor(s.GetSpec().GetLabels()[specs.StackLabel], image); pushed != nil {
			r.ImageDigest, r.ImagePlatforms = pushed.GetDigest(), pushed.GetPlatforms()
		}
	}
	return r
}

// NameTaken returns the error for a new service whose name the service `existing` already has.
func NameTaken(existing *warrenv1.Service) error {
	name := existing.GetSpec().GetName()
	if existing.GetRemoving() {
		return refusal.Errorf(refusal.NotPossibleNow, "service %s is still being removed: wait until `warrenctl service ls` no longer shows it", name)
	}
	return refusal.Errorf(refusal.Exists, "service %s already exists: choose another name, or change it with `warrenctl service update %s`", name, name)
}

// WithoutImagePlatforms returns a spec without the image's platforms, which are stored with the
// revision. If they were part of the stored spec, a client that reads the spec, changes the image
// and writes the spec again would keep the platforms of the old image.
func WithoutImagePlatforms(spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	if len(spec.GetPlacement().GetImagePlatforms()) == 0 {
		return spec
	}
	spec = proto.CloneOf(spec)
	if spec.Placement.ImagePlatforms = nil; proto.Size(spec.Placement) == 0 {
		spec.Placement = nil
	}
	return spec
}
