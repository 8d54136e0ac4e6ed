package composefile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxSummary is the number of differences that a summary names.
const maxSummary = 6

// Summary names the main differences between two specs, such as "web shop:1.8 → shop:1.9, ./nginx.conf
// changed".
func Summary(stack string, before, after *warrenv1.StackSpec) string {
	var parts []string
	e, old, next := &export{stack: stack}, byName(before), byName(after)
	for _, name := range slices.Sorted(maps.Keys(next)) {
		if change := serviceChange(old[name], next[name]); change != "" {
			parts = append(parts, e.short(name)+" "+change)
		}
		delete(old, name)
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		parts = append(parts, e.short(name)+" left out")
	}
	versions := map[string]uint64{}
	for _, s := range slices.Concat(before.GetSecrets(), after.GetSecrets()) {
		spec := s.GetSpec()
		name := cmp.Or(spec.GetLabels()[specs.FilesPathLabel], specs.SecretKindName(spec.GetKind())+" "+e.short(spec.GetName()))
		if was, known := versions[name]; known && was != s.GetVersion() {
			parts = append(parts, name+" changed")
		}
		versions[name] = s.GetVersion()
	}
	if more := len(parts) - maxSummary; more > 0 {
		parts = append(parts[:maxSummary], fmt.Sprintf("and %d more", more))
	}
	return texts.ShortDigests(strings.Join(parts, ", "))
}

// byName returns the services of a stack, and the jobs of its schedules.
func byName(spec *warrenv1.StackSpec) map[string]*warrenv1.ServiceSpec {
	all := map[string]*warrenv1.ServiceSpec{}
	for _, s := range spec.GetServices() {
		all[s.GetName()] = s
	}
	for _, s := range spec.GetSchedules() {
		all[s.GetName()] = cmp.Or(s.GetJob(), &warrenv1.ServiceSpec{})
	}
	return all
}

func serviceChange(before, after *warrenv1.ServiceSpec) string {
	was, is := before.GetTask().GetContainer().GetImage(), after.GetTask().GetContainer().GetImage()
	oldTag, _, _ := strings.Cut(was, "@")
	newTag, _, _ := strings.Cut(is, "@")
	switch {
	case before == nil:
		return "added"
	case oldTag != newTag:
		return oldTag + " → " + newTag
	case was != is:
		return "has another image for " + newTag
	case specs.Replicas(before) != specs.Replicas(after):
		return fmt.Sprintf("%d → %d replicas", specs.Replicas(before), specs.Replicas(after))
	case !proto.Equal(withoutVersions(before), withoutVersions(after)):
		return "has other settings"
	case before.GetTask().GetForce() != after.GetTask().GetForce():
		return "started again"
	}
	return ""
}

// withoutVersions returns a spec without the versions of its secrets, and without its count of restarts.
func withoutVersions(s *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	s = proto.CloneOf(s)
	if task := s.GetTask(); task != nil {
		task.Force = 0
	}
	for _, use := range s.GetTask().GetContainer().GetSecrets() {
		use.Version = 0
	}
	return s
}
