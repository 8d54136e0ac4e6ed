package folderops

import (
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
)

// wait leaves a source as a bind mount although no node is known to have it, because the user allows the
// tasks to wait. Its record has no kind, so a deploy without this permission can still choose one.
func (c *Choice) wait(f *folder, at string) {
	f.bind(at)
	f.transient, f.waits = true, true
	c.warn(f, "the tasks wait for a node that has %s, because of --allow-waiting: a deploy without this flag can create it", at)
}

// stillWaits reports whether the tasks have waited for a folder since the last deploy, and have never
// found it. Users of a stack keep the mount, because they cannot ask the nodes.
func (c *Choice) stillWaits(f *folder) bool {
	return !c.StackUser && f.stored != nil && f.stored.GetKind() == undecided && !c.foundSources()[f.stored.GetNodePath()]
}

// foundSources returns the sources of the bind mounts with which tasks of a stack have started.
func foundSources(s state.Snapshot, stack string) map[string]bool {
	found := map[string]bool{}
	for service := range s.ServicesFrom("") {
		if !requests.InStack(service.GetSpec(), stack) {
			continue
		}
		for task := range s.TasksByService(service.GetMeta().GetId()) {
			if task.GetStatus().GetStartedAt() == nil {
				continue
			}
			for _, m := range s.Revision(task.GetServiceId(), task.GetRevision()).GetTask().GetContainer().GetMounts() {
				found[bindSource(m)] = true
			}
		}
	}
	return found
}
