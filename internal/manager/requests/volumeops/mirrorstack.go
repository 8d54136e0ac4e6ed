package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// sizeFactor says how many times larger than its files a proposed mirrored volume is. A restore needs
// room for the files twice, and the rest is for growth.
const sizeFactor = 3

// MirrorStack implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) MirrorStack(ctx context.Context, req *warrenv1.MirrorStackRequest, stream warrenv1connect.VolumeServiceMirrorStackServerStream) error {
	plan, wanted, err := h.planStack(ctx, req)
	if err != nil {
		return err
	}
	if req.GetDryRun() {
		ctx = requests.WithPlan(ctx, &requests.Plan{})
	}
	c := h.newConversion(ctx, wanted, func(m *warrenv1.MirrorVolumeResponse) error {
		return stream.Send(&warrenv1.MirrorStackResponse{Progress: m})
	})
	defer c.hold.release(ctx)
	after, err := h.Write.Do(ctx, c.begin)
	if err != nil {
		return err
	}
	for _, v := range plan.GetVolumes() {
		record := mirrorwire.Record(after.Mirror(after.VolumeByName(v.GetName()).GetMeta().GetId()).GetRecord())
		if v.Nodes = []string{after.Hostname(record.Writer.Node)}; record.Peer.Node != "" {
			v.Nodes = append(v.Nodes, after.Hostname(record.Peer.Node))
		}
	}
	plan.Warnings = c.warnings(after)
	if err := stream.Send(plan); err != nil || req.GetDryRun() {
		return err
	}
	return c.run(ctx)
}

// planStack returns the plan without its nodes, and one request for each volume to convert. Volumes with
// data come first, because their nodes decide where the empty volumes go.
func (h *Handler) planStack(ctx context.Context, req *warrenv1.MirrorStackRequest) (*warrenv1.MirrorStackResponse, []*warrenv1.MirrorVolumeRequest, error) {
	s, stack := h.Store.Snapshot(), req.GetStack()
	if s.Stack(stack) == nil || s.Stack(stack).GetRemoving() {
		return nil, nil, refusal.NotFound("stack %s does not exist: see `warrenctl stack ls`", stack)
	}
	volumes, leftOut := stackData(s, stack)
	if len(volumes) == 0 {
		return nil, nil, refusal.NotPossible("%s", cmp.Or(strings.Join(leftOut, "\n"), "stack "+stack+" has no volumes or writable folders to mirror"))
	}
	var entries []*warrenv1.VolumeEntry
	for _, volume := range volumes {
		entries = append(entries, h.volumeEntry(condition.New(s, time.Now()), volume))
	}
	h.measure(ctx, s, entries)
	plan, unused := &warrenv1.MirrorStackResponse{LeftOut: leftOut}, maps.Clone(req.GetSizes())
	var withData, empty []*warrenv1.MirrorVolumeRequest
	for _, e := range entries {
		v, hasData := plannedMirror(s, e)
		plan.Volumes = append(plan.Volumes, v)
		given := takeSize(unused, v.GetName(), strings.TrimPrefix(v.GetName(), stack+"_"), v.GetPath())
		if v.GetUnchanged() && given != 0 && specs.MirrorSize(given) != v.GetSizeBytes() {
			return nil, nil, refusal.NotPossible("volume %s is mirrored already: `warrenctl volume mirror %[1]s --size SIZE` enlarges it", v.GetName())
		}
		if v.GetUnchanged() && req.GetSizeBytes() > v.GetSizeBytes() {
			plan.LeftOut = append(plan.LeftOut, fmt.Sprintf("volume %s keeps its size: `warrenctl volume mirror %[1]s --size SIZE` enlarges it", v.GetName()))
		}
		if v.GetUnchanged() {
			continue
		}
		if err := chooseSize(s, e, v, cmp.Or(given, req.GetSizeBytes())); err != nil {
			return nil, nil, err
		}
		if one := (&warrenv1.MirrorVolumeRequest{Name: v.GetName(), SizeBytes: v.GetSizeBytes()}); hasData {
			withData = append(withData, one)
		} else {
			empty = append(empty, one)
		}
	}
	if len(unused) > 0 {
		return nil, nil, refusal.Errorf(refusal.Mistake, "--size names %q, which is not among the data to mirror: see `warrenctl stack mirror %s --dry-run`",
			slices.Min(slices.Collect(maps.Keys(unused))), stack)
	}
	return plan, slices.Concat(withData, empty), nil
}

// stackData returns the volumes of a stack's services and schedules that are or can be mirrored, sorted by
// name. It also returns why other data that they write cannot be mirrored.
func stackData(s state.Snapshot, stack string) (volumes []*warrenv1.Volume, leftOut []string) {
	var users []*warrenv1.ServiceSpec
	for service := range s.Services() {
		if requests.InStack(service.GetSpec(), stack) && !service.GetRemoving() {
			users = append(users, service.GetSpec())
		}
	}
	for schedule := range s.Schedules() {
		if requests.InStack(schedule.GetSpec(), stack) {
			users = append(users, schedule.GetSpec().GetJob())
		}
	}
	found := map[string]*warrenv1.Volume{}
	for _, spec := range users {
		for m := range specs.WrittenMounts(spec.GetTask()) {
			if m.GetType() == warrenv1.MountType_MOUNT_TYPE_BIND && !specs.IsSystemPath(m.GetSource()) {
				leftOut = append(leftOut, mirroring.NodePathError(m.GetSource()).Error())
			}
		}
		for m := range specs.LocalVolumes(spec.GetTask()) {
			name, _ := specs.VolumeName(m, spec.GetName(), 1) // the API has checked the template
			if volume := s.VolumeByName(name); volume != nil && !specs.IsOnServer(volume.GetSpec().GetOptions()) {
				found[name] = volume
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		if why := whyLeftOut(s, stack, found[name]); why != "" {
			leftOut = append(leftOut, why)
		} else {
			volumes = append(volumes, found[name])
		}
	}
	return volumes, slices.Compact(slices.Sorted(slices.Values(leftOut)))
}

// whyLeftOut returns why MirrorStack does not mirror a volume that the stack mounts, or "".
func whyLeftOut(s state.Snapshot, stack string, volume *warrenv1.Volume) string {
	const alone = "`warrenctl volume mirror %[1]s --size SIZE`"
	name := volume.GetSpec().GetName()
	switch err := checkMirrorable(s, volume); {
	case volume.GetSpec().GetMirrored():
		return ""
	case err != nil:
		return err.Error()
	case !requests.InStack(volume.GetSpec(), stack):
		return fmt.Sprintf("volume %s does not belong to the stack: mirror it with "+alone, name)
	case slices.Contains(s.StackDeploy(stack, s.Stack(stack).GetDeploy()).GetSpec().GetUnmirroredVolumes(), name):
		return fmt.Sprintf("volume %s has mirrored: false in the Compose file: to mirror it anyway, run "+alone, name)
	case mirroring.PerReplica(s, name):
		return fmt.Sprintf("volume %s belongs to one of several replicas, which must not all stop at once: "+
			"if the program does not replicate its data, mirror the volume of each replica, as in "+alone, name)
	}
	return ""
}

// plannedMirror describes a volume as it is now, and reports whether a node has a plain copy of it.
func plannedMirror(s state.Snapshot, e *warrenv1.VolumeEntry) (v *warrenv1.PlannedMirror, hasData bool) {
	spec := e.GetVolume().GetSpec()
	v = &warrenv1.PlannedMirror{
		Name: spec.GetName(), Path: spec.GetFolder().GetPath(), Unchanged: spec.GetMirrored(), SizeBytes: spec.GetSizeBytes(),
		Services: mirrorServices(s, spec.GetName()), UsedBytes: new(int64(0)),
	}
	if copies := e.GetMirror().GetCopies(); spec.GetMirrored() && len(copies) > 0 {
		v.UsedBytes = copies[0].UsedBytes
		return v, false
	}
	for _, c := range e.GetCopies() {
		if state.Usable(c.GetCopy()) {
			if v.UsedBytes, hasData = c.SizeBytes, true; c.GetCounting() {
				v.UsedBytes = nil
			}
		}
	}
	return v, hasData
}

// takeSize removes the sizes with these keys, and returns the first of them, or 0.
func takeSize(sizes map[string]int64, keys ...string) (size int64) {
	for _, key := range keys {
		size = cmp.Or(size, sizes[key])
		delete(sizes, key)
	}
	return size
}

// chooseSize sets the size of a volume that will be converted. `given` is the user's choice, or 0.
func chooseSize(s state.Snapshot, e *warrenv1.VolumeEntry, v *warrenv1.PlannedMirror, given int64) error {
	copies, _ := usableCopies(s, e.GetVolume())
	switch used := v.GetUsedBytes(); {
	case given != 0 && specs.CheckMirrorSize(given) != "":
		return refusal.Errorf(refusal.Mistake, "%s", specs.CheckMirrorSize(given))
	case given != 0 && given <= used:
		return refusal.NotPossible("the files of volume %s need %s: choose a larger --size", v.GetName(), units.BytesSize(float64(used)))
	case given != 0:
		v.SizeBytes = specs.MirrorSize(given)
	case v.UsedBytes != nil:
		v.SizeBytes = min((sizeFactor*used/units.GiB+1)*units.GiB, specs.MaxMirrorSize)
	case len(copies) > 0:
		return cmp.Or[error](checkReachable(s, copies[0].GetNodeId()), refusal.NotPossible(
			"the node has not counted the files of volume %s yet: try again in a minute, or give --size %[1]s=SIZE", v.GetName()))
	}
	return nil
}
