package content

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/manager/rules/progress"
	"github.com/cuemby/warren/internal/manager/rules/rolloutpolicy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Saved is the content of a stack, as a backup stores it.
type Saved struct {
	// JSON is a StackContent. Equal content has equal bytes.
	JSON []byte
	// Blobs are the sent files whose archives are on the nodes. The backup must store them, too.
	Blobs []*warrenv1.PackedFiles
	// Warnings name what the content lacks.
	Warnings []string
}

// Capture returns the content of a stack. The schedule may be nil. It reads the services themselves,
// because the last deploy lacks those of other files, and all later changes. The function `open`
// returns a version of a secret.
func Capture(
	s state.Snapshot, stack string, schedule *warrenv1.ScheduleSpec, open func(state.Snapshot, string, uint64) ([]byte, error),
) (*Saved, error) {
	c, saved := Of(s, stack), &Saved{}
	c.Schedule = schedule
	used := map[string][]uint64{}
	for v := range specs.StackSecrets(c.GetSpec()) {
		used[v.ID] = append(used[v.ID], v.Version)
	}
	for _, service := range c.GetSpec().GetServices() {
		for id := range specs.RouteSecretIDs(service) {
			used[id] = append(used[id], 0)
		}
	}
	for v := range specs.StackSecrets(s.StackDeploy(stack, s.Stack(stack).GetDeploy()).GetSpec()) {
		if !s.Secret(v.ID).GetSpec().GetForBackups() && s.SettingOf(v.ID) == nil {
			used[v.ID] = append(used[v.ID], 0)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(used)) {
		secret := s.Secret(id)
		if !inStack(secret.GetSpec(), stack) {
			if secret != nil {
				saved.Warnings = append(saved.Warnings, "the external "+strings.Replace(id, "/", " ", 1)+
					" is not saved: keep its value elsewhere, for a restore into another cluster")
			}
			continue
		}
		c.Spec.Secrets = append(c.Spec.Secrets, &warrenv1.StackSecret{Spec: secret.GetSpec()})
		for _, v := range secret.GetVersions() {
			if v != specs.CurrentVersion(secret) && !slices.Contains(used[id], v.GetNumber()) {
				continue
			}
			value, err := open(s, id, v.GetNumber())
			if err != nil {
				return nil, fmt.Errorf("read %s: %w", id, err)
			}
			c.Values = append(c.Values, &statev1.SavedValue{Secret: id, Version: v.GetNumber(), Value: value})
		}
	}
	for _, v := range c.GetValues() {
		if files, _ := Files(v); files.GetBlobDigest() != "" {
			saved.Blobs = append(saved.Blobs, files)
		}
	}
	text, err := protojson.Marshal(c)
	if err != nil {
		return nil, fmt.Errorf("encode stack %s: %w", stack, err)
	}
	var compact bytes.Buffer // protojson varies its spaces on purpose
	if err := json.Compact(&compact, text); err != nil {
		return nil, fmt.Errorf("encode stack %s: %w", stack, err)
	}
	saved.JSON = compact.Bytes()
	return saved, inputlimit.CheckJSON(saved.JSON, "stack "+stack) // Parse would refuse it
}

func inStack(spec interface{ GetLabels() map[string]string }, stack string) bool {
	return spec.GetLabels()[specs.StackLabel] == stack
}

// Of returns the present content of a stack, without its secrets. The specs in it belong to the state.
func Of(s state.Snapshot, stack string) *statev1.StackContent {
	spec := &warrenv1.StackSpec{}
	c := &statev1.StackContent{Spec: spec, Revisions: map[string]*statev1.SavedRevision{}}
	for service := range s.ServicesFrom("") {
		of := service.GetSpec()
		if inStack(of, stack) && !service.GetRemoving() && of.GetLabels()[specs.ScheduleLabel] == "" && !of.GetTask().GetAttached() {
			addService(s, c, service)
		}
	}
	for schedule := range s.Schedules() {
		if of := schedule.GetSpec(); inStack(of, stack) && of.GetJob() != nil {
			spec.Schedules = append(spec.Schedules, of)
		}
	}
	current := s.StackDeploy(stack, s.Stack(stack).GetDeploy()).GetSpec()
	spec.ExternalVolumes, spec.ReplicasInFiles = current.GetExternalVolumes(), current.GetReplicasInFiles()
	needed := map[string]bool{}
	for _, network := range current.GetNetworks() {
		needed[network.GetName()] = true
	}
	for _, program := range specs.StackTemplates(spec) {
		for network := range specs.Networks(program) {
			needed[network] = true
		}
	}
	for network := range s.Networks() {
		if of := network.GetSpec(); inStack(of, stack) && needed[of.GetName()] {
			spec.Networks = append(spec.Networks, of)
		}
	}
	for volume := range s.Volumes() {
		if inStack(volume.GetSpec(), stack) {
			spec.Volumes = append(spec.Volumes, volume.GetSpec())
		}
	}
	for folder := range s.Folders(stack) {
		folder = proto.CloneOf(folder)
		folder.Meta = nil
		c.Folders = append(c.Folders, folder)
	}
	return c
}

func addService(s state.Snapshot, c *statev1.StackContent, service *warrenv1.Service) {
	spec, id := service.GetSpec(), service.GetMeta().GetId()
	revision := s.Revision(id, service.GetRevision())
	// A restore starts all tasks at once, so it must not start the revision of a failed update.
	if old := s.Revision(id, service.GetRollout().GetFrom()); old != nil && rolloutpolicy.PausedByFailure(service) && !service.GetReverted() {
		spec, revision = proto.CloneOf(spec), old
		spec.Task = proto.CloneOf(old.GetTask())
		specs.RestorePorts(spec, service, old.GetNumber())
	}
	tag, digest, _ := strings.Cut(spec.GetTask().GetContainer().GetImage(), "@")
	digest = cmp.Or(digest, revision.GetImageDigest())
	c.Spec.Services = append(c.Spec.Services, spec)
	c.Revisions[spec.GetName()] = &statev1.SavedRevision{
		ImageDigest: digest, ImagePlatforms: revision.GetImagePlatforms(), ChosenImage: revision.GetChosenImage(),
		Pushed: digest != "" && s.IsPushed(digest) || s.PushedFor(spec.GetLabels()[specs.StackLabel], tag) != nil,
		Ended:  specs.JobEnded(service) || specs.Replicas(spec) > 0 && progress.Completed(s, service),
	}
}
