package stackops

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// contentAfter returns the content that a stack had after an earlier deploy. Many stacks are deployed
// from several files, one after the other, and each deploy contains only the services of its file. If
// later deploys have changed services and schedules of the other files, contentAfter adds them as their
// last deploy before the given one contains them, with the networks, volumes, secrets and configs of
// that deploy.
func contentAfter(s state.Snapshot, deploy *warrenv1.StackDeploy) *warrenv1.StackSpec {
	content := proto.CloneOf(deploy.GetSpec())
	if content.ReplicasInFiles == nil {
		content.ReplicasInFiles = map[string]bool{}
	}
	var later []*warrenv1.StackSpec
	changed := func(has func(*warrenv1.StackSpec, string) bool, name string, now interface{ GetMeta() *warrenv1.Meta }) bool {
		// An object that was created after the deploy was not part of the stack.
		return !has(content, name) && slices.ContainsFunc(later, func(d *warrenv1.StackSpec) bool { return has(d, name) }) &&
			now.GetMeta() != nil && !now.GetMeta().GetCreatedAt().AsTime().After(deploy.GetMeta().GetCreatedAt().AsTime())
	}
	for _, d := range stackDeploys(s, deploy.GetStack()) { // newest first
		if d.GetNumber() >= deploy.GetNumber() {
			later = append(later, d.GetSpec())
			continue
		}
		added := false
		for _, spec := range d.GetSpec().GetServices() {
			if name := spec.GetName(); changed(hasService, name, s.ServiceByName(name)) {
				content.Services, added = append(content.Services, spec), true
				if inFiles, known := d.GetSpec().GetReplicasInFiles()[name]; known {
					content.ReplicasInFiles[name] = inFiles
				}
			}
		}
		for _, spec := range d.GetSpec().GetSchedules() {
			if name := spec.GetName(); changed(hasSchedule, name, s.Schedule(name)) {
				content.Schedules, added = append(content.Schedules, spec), true
			}
		}
		if added {
			content.Networks = union(content.GetNetworks(), d.GetSpec().GetNetworks(), (*warrenv1.NetworkSpec).GetName)
			content.Volumes = union(content.GetVolumes(), d.GetSpec().GetVolumes(), (*warrenv1.VolumeSpec).GetName)
			content.Secrets = union(content.GetSecrets(), d.GetSpec().GetSecrets(), secretIDOf)
		}
	}
	return content
}

// union returns `all`, and the objects of `more` whose names are not in it.
func union[T any](all, more []T, name func(T) string) []T {
	has := map[string]bool{}
	for _, o := range all {
		has[name(o)] = true
	}
	for _, o := range more {
		if !has[name(o)] {
			all, has[name(o)] = append(all, o), true
		}
	}
	return all
}
