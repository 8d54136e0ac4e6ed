package requests

import (
	"cmp"
	"context"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// checkQuotas returns an error if a request makes a stack exceed its quota. Requests that do not
// raise the use of the stack are always possible. `before` and `after` are the states around the
// changes.
func checkQuotas(before, after state.Snapshot, changes []state.Change) error {
	checked := map[string]bool{}
	for _, c := range changes {
		stack := ""
		switch o := c.After.(type) {
		case *warrenv1.Service:
			stack = o.GetSpec().GetLabels()[specs.StackLabel]
		case *warrenv1.Schedule:
			stack = o.GetSpec().GetLabels()[specs.StackLabel]
		case *warrenv1.Volume, *warrenv1.Mirror:
			stack = after.Volume(o.GetMeta().GetId()).GetSpec().GetLabels()[specs.StackLabel]
		}
		stack = accountOf(after, stack)
		quota := after.Cluster().GetSpec().GetStackQuotas()[stack]
		if quota == nil || checked[stack] {
			continue
		}
		checked[stack] = true
		used, earlier := useOf(after, stack), useOf(before, stack)
		if err := used.Check(quota); err != nil && (used.Tasks > earlier.Tasks || used.NanoCPUs > earlier.NanoCPUs || used.MemoryBytes > earlier.MemoryBytes || earlier.Check(quota) == nil) {
			return refusal.NotPossible("stack %s cannot use that much: %s: %schange the services, or ask an admin to run `warrenctl stack quota %[1]s`",
				stack, err, copiesRemedy(after, stack))
		}
		if err := used.CheckVolumes(quota); err != nil && used.MirroredBytes > earlier.MirroredBytes {
			return refusal.NotPossible("stack %s cannot use that much: %s: mirror less data, "+
				"or raise the quota with `warrenctl stack quota %[1]s --mirrored-space SIZE`", stack, err)
		}
	}
	return nil
}

// AddQuota adds the stack's quota to an entry, and what the stack may use, if there is a quota, if
// users of the stack have pushed images, or if the caller is such a user.
func AddQuota(ctx context.Context, s state.Snapshot, entry *warrenv1.StackEntry) {
	stack := entry.GetStack().GetMeta().GetId()
	if accountOf(s, stack) != stack {
		return
	}
	images := StackImageSpace(s, stack)
	entry.Quota = s.Cluster().GetSpec().GetStackQuotas()[stack]
	if entry.Quota != nil || images > 0 || pki.IsStackUser(caller.From(ctx).Role) {
		used := useOf(s, stack)
		entry.Used = &warrenv1.StackQuota{NanoCpus: used.NanoCPUs, MemoryBytes: used.MemoryBytes, Tasks: uint32(used.Tasks)}
		entry.Used.ImageSpaceBytes, entry.Used.MirroredBytes = images, used.MirroredBytes
	}
}

func copiesRemedy(s state.Snapshot, stack string) string {
	for other := range s.Stacks() {
		if other.GetCopy().GetOriginal() == stack {
			return "its copies count, too: remove a copy, "
		}
	}
	return ""
}

// accountOf returns the stack whose quota applies: a copy counts against that of its original.
func accountOf(s state.Snapshot, stack string) string {
	return cmp.Or(s.Stack(stack).GetCopy().GetOriginal(), stack)
}

// useOf returns what a stack and its copies may use. Schedules count with one run each.
func useOf(s state.Snapshot, stack string) (use specs.StackUse) {
	counts := func(spec scope.Spec) bool { return accountOf(s, scope.StackOf(spec)) == stack }
	nodes := 0
	for range s.Nodes() {
		nodes++
	}
	for service := range s.Services() {
		if slot.IsTemporary(s, service) && specs.Replicas(service.GetSpec()) == 1 {
			continue // a stack that uses its whole quota needs restores, too
		}
		if counts(service.GetSpec()) && !IsScheduled(service) && !service.GetRemoving() && (!specs.IsJob(service.GetSpec()) || !specs.JobEnded(service)) {
			use.Add("service "+service.GetSpec().GetName(), service.GetSpec(), nodes)
		}
	}
	for schedule := range s.Schedules() {
		if counts(schedule.GetSpec()) && schedule.GetSpec().GetJob() != nil {
			use.Add("schedule "+schedule.GetSpec().GetName(), schedule.GetSpec().GetJob(), nodes)
		}
	}
	for m := range s.Mirrors() { // also of volumes that are being converted
		if spec := s.Volume(m.GetMeta().GetId()).GetSpec(); InStack(spec, stack) && !m.GetRecord().GetDeleted() {
			use.AddVolume(max(spec.GetSizeBytes(), m.GetRecord().GetSizeBytes()))
		}
	}
	return use
}
