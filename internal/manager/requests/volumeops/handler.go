package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/mirroring"
	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Handler manages volumes.
type Handler struct {
	warrenv1connect.UnimplementedVolumeServiceHandler

	Store    *state.Store
	Write    requests.Writer
	Exchange *relay.Exchange
	Backups  Backups
	// Mirrors contains the nodes' reports about mirrored volumes.
	Mirrors *mirroring.Reports
}

// CreateVolume implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) CreateVolume(ctx context.Context, req *warrenv1.CreateVolumeRequest) (*warrenv1.CreateVolumeResponse, error) {
	return requests.Decide(ctx, h.Write, req, create)
}

func create(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.CreateVolumeRequest) (*warrenv1.CreateVolumeResponse, error) {
	spec := proto.CloneOf(req.GetSpec())
	if spec.GetFolder() != nil {
		return nil, refusal.Errorf(refusal.Mistake, "only deploys of stacks create volumes that stand for folders: remove the field folder")
	}
	var broken []reason.Problem
	for _, p := range specs.CheckVolume(spec) {
		broken = append(broken, reason.NewProblem(p.Rule, p.Message, "spec", p.Field))
	}
	if len(broken) > 0 {
		return nil, refusal.Invalid(broken...)
	}
	if len(req.GetNodes()) > 0 && !spec.GetMirrored() {
		return nil, refusal.InvalidField("nodes", "only the nodes of a mirrored volume can be chosen")
	}
	spec.SizeBytes = specs.MirrorSize(spec.GetSizeBytes())
	if volume := s.VolumeByName(spec.GetName()); volume != nil {
		if err := cmp.Or(sameVolume(volume.GetSpec(), spec), sameMirror(s, volume, spec, req.GetNodes())); err != nil {
			return nil, err
		}
		return &warrenv1.CreateVolumeResponse{Volume: volume}, nil
	}
	for service, m := range requests.VolumeUsers(s, spec.GetName()) {
		if options := m.GetVolume().GetOptions(); requests.HasSlotFor(service, m, spec.GetName()) && !specs.SameVolumeOptions(options, spec.GetOptions()) {
			return nil, refusal.NotPossible("service %s uses a volume with the name %s and %s, not %s: choose another name", service.GetSpec().GetName(), spec.GetName(),
				specs.VolumeOptions(options), specs.VolumeOptions(spec.GetOptions()))
		}
	}
	volume := &warrenv1.Volume{Meta: &warrenv1.Meta{Id: id.New()}, Spec: spec}
	res := &warrenv1.CreateVolumeResponse{Volume: volume}
	if spec.GetMirrored() {
		var err error
		if res.Warnings, err = createMirror(s, t, volume, req.GetNodes()); err != nil {
			return nil, err
		}
	}
	t.Create(volume)
	return res, nil
}

// sameVolume returns an error if the existing volume has other settings than a user wants for a
// volume with this name. As in Docker, creating the same volume again is no error.
func sameVolume(existing, wanted *warrenv1.VolumeSpec) error {
	name := existing.GetName()
	switch {
	case !specs.SameVolumeOptions(existing.GetOptions(), wanted.GetOptions()):
		return refusal.Errorf(refusal.Exists, "volume %s already exists with %s, not %s: choose another name", name,
			specs.VolumeOptions(existing.GetOptions()), specs.VolumeOptions(wanted.GetOptions()))
	case len(wanted.GetLabels()) > 0 && !maps.Equal(existing.GetLabels(), wanted.GetLabels()):
		return refusal.Errorf(refusal.Exists, "volume %s already exists with other labels: choose another name", name)
	}
	return nil
}

// ListVolumes implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) ListVolumes(ctx context.Context, req *warrenv1.ListVolumesRequest) (*warrenv1.ListVolumesResponse, error) {
	after, err := requests.ParseToken(req.GetPageToken(), 1)
	if err != nil {
		return nil, err
	}
	s, size := h.Store.Snapshot(), requests.PageSize(req.GetPageSize())
	res, judge, seen := &warrenv1.ListVolumesResponse{}, condition.New(s, time.Now()), scope.Of(ctx, s)
	for volume := range s.Volumes() {
		if after != nil && volume.GetSpec().GetName() <= after[0] || !seen.Has(volume.GetSpec()) {
			continue
		}
		if len(res.Volumes) == size {
			res.NextPageToken = requests.Cursor{res.Volumes[size-1].GetVolume().GetSpec().GetName()}.Token()
			break
		}
		res.Volumes = append(res.Volumes, withUsersIn(s, seen, h.volumeEntry(judge, volume)))
	}
	if res.GetNextPageToken() == "" && !seen.Limited { // only nodes vouch for the labels of unknown volumes
		res.Unknown = h.unknownEntries(s)
	}
	if req.GetSizes() {
		h.measure(ctx, s, slices.Concat(res.GetVolumes(), res.GetUnknown()))
	}
	return res, nil
}

// GetVolume implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) GetVolume(ctx context.Context, req *warrenv1.GetVolumeRequest) (*warrenv1.GetVolumeResponse, error) {
	s := h.Store.Snapshot()
	volume, err := FindVolume(s, req.GetName())
	if err != nil {
		if unknown := h.unknownMirrors(s, req.GetName()); len(unknown) > 0 {
			err = notAdopted(req.GetName(), unknown[0].hosts(s))
		}
		return nil, err
	}
	entry := withUsersIn(s, scope.Of(ctx, s), h.volumeEntry(condition.New(s, time.Now()), volume))
	h.measure(ctx, s, []*warrenv1.VolumeEntry{entry})
	return &warrenv1.GetVolumeResponse{Entry: entry}, nil
}

// FindVolume returns the volume with the given name.
func FindVolume(s state.Snapshot, name string) (*warrenv1.Volume, error) {
	if volume := s.VolumeByName(name); volume != nil {
		return volume, nil
	}
	if copies, hosts, _ := unknownCopies(s, name, ""); len(copies) > 0 {
		return nil, notAdopted(name, strings.Join(hosts, ", "))
	}
	return nil, refusal.NotFound("no volume is named %q: list them with `warrenctl volume ls`", name)
}

func notAdopted(name, hosts string) error {
	return refusal.NotFound("volume %s is on %s, but the cluster does not know it: "+
		"if you know where it comes from, run `warrenctl volume adopt %[1]s` first", name, hosts)
}

// volumeEntry returns a volume with its copies, sorted by hostname, and the services that use it.
func (h *Handler) volumeEntry(j condition.Judge, volume *warrenv1.Volume) *warrenv1.VolumeEntry {
	s, e := j.Snapshot, &warrenv1.VolumeEntry{Volume: volume, Condition: j.OfVolume(volume)}
	e.Mirror = mirrorEntry(s, s.Mirror(volume.GetMeta().GetId()), h.Mirrors.Of(volume.GetMeta().GetId()))
	e.StackBackupAt = stackdata.BackupWith(s, "", volume.GetSpec().GetName()).GetAt()
	e.LastBackup = slot.LatestBackup(s, volume.GetSpec().GetName(), nil)
	for c := range s.VolumeCopies(volume.GetMeta().GetId()) {
		node := s.Node(c.GetNodeId())
		e.Copies = append(e.Copies, &warrenv1.VolumeCopyEntry{
			Copy: c, Hostname: node.GetFacts().GetHostname(), Reachable: node.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY,
		})
	}
	slices.SortStableFunc(e.Copies, func(a, b *warrenv1.VolumeCopyEntry) int { return cmp.Compare(a.GetHostname(), b.GetHostname()) })
	for service := range requests.VolumeUsers(s, volume.GetSpec().GetName()) {
		e.Services = append(e.Services, service.GetSpec().GetName())
	}
	return e
}

// withUsersIn removes from an entry the services and slots that the caller does not see.
func withUsersIn(s state.Snapshot, seen scope.Scope, e *warrenv1.VolumeEntry) *warrenv1.VolumeEntry {
	if !seen.Limited {
		return e
	}
	e.Services = seen.Services(s, e.GetServices())
	for _, c := range e.GetCopies() {
		c.Copy = proto.CloneOf(c.GetCopy())
		c.Copy.Slots = slices.DeleteFunc(c.Copy.Slots, func(slot string) bool {
			service, _, _ := strings.Cut(slot, ".")
			return !slices.Contains(e.GetServices(), service)
		})
	}
	return e
}

// DeleteVolume implements warrenv1connect.VolumeServiceHandler. If a service starts to use the
// volume at the same time, only one of the two writes succeeds, because both write the volume.
func (h *Handler) DeleteVolume(ctx context.Context, req *warrenv1.DeleteVolumeRequest) (*warrenv1.DeleteVolumeResponse, error) {
	lacks := req.GetNode() != "" && h.lacksData(ctx, req.GetName(), req.GetNode())
	return requests.Decide(ctx, h.Write, req, func(s state.Snapshot, t *state.Transaction, _ requests.Call, req *warrenv1.DeleteVolumeRequest) (*warrenv1.DeleteVolumeResponse, error) {
		// Without a node, the name means the volume that the cluster knows, if there is one.
		if s.VolumeByName(req.GetName()) == nil || req.GetNode() != "" && !hasPlainCopy(s, req) {
			if u, err := h.findUnknownMirror(s, req.GetName(), req.GetNode()); err != nil {
				return nil, err
			} else if u != nil {
				return u.remove(s, t)
			}
		}
		return remove(s, t, req, lacks)
	})
}

// hasPlainCopy reports whether the node in a request has a plain copy of the known volume.
func hasPlainCopy(s state.Snapshot, req *warrenv1.DeleteVolumeRequest) bool {
	node, _ := requests.FindNode(s, req.GetNode())
	return s.VolumeCopy(s.VolumeByName(req.GetName()).GetMeta().GetId(), node.GetMeta().GetId()) != nil
}

// remove decides DeleteVolume. `lacks` is true if the node in the request has reported that it does
// not have the data.
func remove(s state.Snapshot, t *state.Transaction, req *warrenv1.DeleteVolumeRequest, lacks bool) (*warrenv1.DeleteVolumeResponse, error) {
	unknown, _, err := unknownCopies(s, req.GetName(), req.GetNode())
	if err != nil {
		return nil, err
	}
	if known := s.VolumeByName(req.GetName()); len(unknown) > 0 && (known == nil || req.GetNode() != "" && s.VolumeCopy(known.GetMeta().GetId(), unknown[0].GetNodeId()) == nil) {
		return &warrenv1.DeleteVolumeResponse{Volume: &warrenv1.Volume{Meta: &warrenv1.Meta{Id: unknown[0].GetVolumeId()}, Spec: unknown[0].GetUnknown()}, UnreachableNodes: deleteCopies(s, t, unknown...)}, nil
	}
	volume, err := FindVolume(s, req.GetName())
	if err != nil {
		return nil, err
	}
	if req.GetNode() != "" {
		c, err := unusedCopy(s, volume, req.GetNode(), lacks)
		if err != nil {
			return nil, err
		}
		// A task may be assigned to this copy at the same time. The scheduler then writes the
		// record of the copy, too, and only one of the two writes succeeds.
		return &warrenv1.DeleteVolumeResponse{Volume: volume, UnreachableNodes: deleteCopies(s, t, c)}, nil
	}
	if err := checkUnused(s, volume); err != nil {
		return nil, err
	}
	away, err := deleteVolume(s, t, volume, req.GetForce())
	return &warrenv1.DeleteVolumeResponse{Volume: volume, UnreachableNodes: away}, err
}

// deleteVolume deletes a volume, and makes the nodes delete its data. It returns the hostnames of
// the nodes that are not connected now, and will delete their data later.
func deleteVolume(s state.Snapshot, t *state.Transaction, volume *warrenv1.Volume, force bool) ([]string, error) {
	away, err := deleteMirror(s, t, volume, force)
	if err != nil {
		return nil, err
	}
	copies := slices.Collect(s.VolumeCopies(volume.GetMeta().GetId()))
	t.Delete(volume)
	away = append(away, deleteCopies(s, t, copies...)...)
	slices.Sort(away)
	return slices.Compact(away), nil
}

func deleteCopies(s state.Snapshot, t *state.Transaction, copies ...*warrenv1.VolumeCopy) (away []string) {
	for _, c := range copies {
		node := s.Node(c.GetNodeId())
		if node == nil { // it was removed, and its agent will never confirm anything
			t.Delete(c)
			continue
		}
		if node.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY {
			away = append(away, cmp.Or(node.GetFacts().GetHostname(), node.GetMeta().GetId()))
		}
		if !c.GetDeleting() {
			state.Update(t, c, state.DeleteCopy)
		}
	}
	return away
}

// checkUnused returns an error if a service or its tasks use the volume, or if a command, such as a
// backup, works on its files. The error names the services and the remedy.
func checkUnused(s state.Snapshot, volume *warrenv1.Volume) error {
	name := volume.GetSpec().GetName()
	for c := range s.VolumeCopies(volume.GetMeta().GetId()) {
		if err := notHeld(c); err != nil {
			return err
		}
	}
	var using []string
	remedy := ""
	for service, m := range requests.VolumeUsers(s, name) {
		spec := service.GetSpec()
		if !requests.HasSlotFor(service, m, name) || requests.HoldsNothing(s, service) {
			continue
		}
		if service.GetRemoving() {
			return refusal.NotPossible("volume %s cannot be deleted yet: service %s is still being removed: wait until `warrenctl service ls` no longer shows it", name, spec.GetName())
		}
		if using = append(using, spec.GetName()); remedy == "" {
			remedy = fmt.Sprintf("remove the service with `warrenctl service rm %s`, or only the mount with `warrenctl service update %[1]s --mount-rm %s`", spec.GetName(), m.GetTarget())
		}
	}
	if len(using) > 0 {
		return refusal.NotPossible("volume %s cannot be deleted: %s using it: %s", name, requests.AreOn(using), remedy)
	}
	uses := func(service *warrenv1.Service, slot uint32, task *warrenv1.TaskSpec) bool {
		return requests.UsesVolume(service, slot, task, name)
	}
	if using := requests.ServicesWithTasks(s, uses); len(using) > 0 {
		return refusal.NotPossible("volume %s cannot be deleted yet: old tasks of %s use it: wait until they have stopped", name, strings.Join(using, ", "))
	}
	return requests.NotScheduled(s, reach.Volume, name)
}

// notHeld returns an error if a command, such as a backup, works on the files of a copy.
func notHeld(c *warrenv1.VolumeCopy) error {
	if c.GetHold() == nil {
		return nil
	}
	return refusal.NotPossible("volume %s cannot be deleted yet: a %s uses its files: wait until it has ended",
		c.GetVolumeName(), mirroring.Operation(c.GetHold()))
}

// unusedCopy returns the copy that a node has of a volume. It fails if a task on the node uses the
// copy, or if a service will need it for its next task. A service does not need a copy whose data
// the node lacks: see lacksData.
func unusedCopy(s state.Snapshot, volume *warrenv1.Volume, ref string, lacks bool) (*warrenv1.VolumeCopy, error) {
	node, err := requests.FindNode(s, ref)
	if err != nil {
		return nil, err
	}
	name, host := volume.GetSpec().GetName(), cmp.Or(node.GetFacts().GetHostname(), node.GetMeta().GetId())
	c := s.VolumeCopy(volume.GetMeta().GetId(), node.GetMeta().GetId())
	if c == nil && volume.GetSpec().GetMirrored() {
		return nil, refusal.NotPossible("a copy of the mirrored volume %s cannot be deleted alone: "+
			"move the second copy with `warrenctl volume mirror %[1]s --node NODE`, or delete the volume without --node", name)
	}
	if c == nil {
		return nil, refusal.NotFound("%s has no copy of volume %s: `warrenctl volume inspect %[2]s` lists the copies", requests.NodeName(node), name)
	}
	if err := notHeld(c); err != nil {
		return nil, err
	}
	if volume.GetSpec().GetMirrored() {
		return c, nil // a plain copy from before the conversion
	}
	for t := range s.TasksByNode(node.GetMeta().GetId()) {
		service := s.Service(t.GetServiceId())
		if !lifecycle.Ended(t.GetStatus().GetState()) && requests.UsesVolume(service, t.GetSlot(), s.Revision(t.GetServiceId(), t.GetRevision()).GetTask(), name) {
			return nil, refusal.NotPossible("the copy of volume %s on %s cannot be deleted: task %s is using it: remove service %s, or drain the node", name, host, requests.TaskName(s, t), t.GetServiceName())
		}
	}
	if lacks {
		return c, nil
	}
	for _, slot := range c.GetSlots() {
		for service := range requests.VolumeUsers(s, name) {
			if requests.HoldsNothing(s, service) && requests.NotScheduled(s, reach.Volume, name) == nil {
				continue
			}
			if of, _, _ := strings.Cut(slot, "."); of == service.GetSpec().GetName() && !specs.IsGlobal(service.GetSpec()) {
				return nil, refusal.NotPossible("the copy of volume %s on %s cannot be deleted: %s has its data there: remove service %s first", name, host, slot, of)
			}
		}
	}
	return c, nil
}

// lacksData reports whether a connected node does not have the data that a slot has on it. For
// example, the volume has moved to another node, and then the cluster was restored from an older
// backup. It returns false if the node does not answer.
func (h *Handler) lacksData(ctx context.Context, name, ref string) bool {
	s := h.Store.Snapshot()
	node, err := requests.FindNode(s, ref)
	if err != nil {
		return false
	}
	c := s.VolumeCopy(s.VolumeByName(name).GetMeta().GetId(), node.GetMeta().GetId())
	if !c.GetStored() || len(c.GetSlots()) == 0 || requests.NotReady(node) != "" {
		return false
	}
	ctx, cancel := context.WithTimeoutCause(ctx, sizesTimeout, requests.ErrNoAnswer)
	defer cancel()
	lacks := false
	ask := &warrenv1.VolumeSizesPurpose{VolumeIds: []string{c.GetVolumeId()}}
	err = requests.AskAgent(ctx, h.Exchange, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_VolumeSizes{VolumeSizes: ask}}, func(m *warrenv1.RelayRequest) {
		lacks = m.GetVolumeSizes() != nil && len(m.GetVolumeSizes().GetVolumes()) == 0
	})
	return err == nil && lacks
}

// PruneVolumes implements warrenv1connect.VolumeServiceHandler.
func (h *Handler) PruneVolumes(ctx context.Context, req *warrenv1.PruneVolumesRequest) (*warrenv1.PruneVolumesResponse, error) {
	s := h.Store.Snapshot()
	res := &warrenv1.PruneVolumesResponse{KeptFolders: map[string]*warrenv1.VolumeFolder{}}
	for volume := range s.Volumes() {
		switch folder := volume.GetSpec().GetFolder(); {
		case !prunable(s, volume, req.GetLabels()):
		case folder != nil: // Docker does not delete folders either
			res.KeptFolders[volume.GetSpec().GetName()] = folder
		default:
			res.Volumes = append(res.Volumes, h.volumeEntry(condition.New(s, time.Now()), volume))
		}
	}
	h.measure(ctx, s, res.GetVolumes()) // deleted volumes have no size any more
	if req.GetDryRun() || len(res.GetVolumes()) == 0 {
		return res, nil
	}
	var deleted []*warrenv1.VolumeEntry
	_, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		deleted = nil
		for _, e := range res.GetVolumes() {
			if volume := s.Volume(e.GetVolume().GetMeta().GetId()); volume != nil && prunable(s, volume, req.GetLabels()) {
				if _, err := deleteVolume(s, t, volume, false); err != nil {
					return err
				}
				deleted = append(deleted, e)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	res.Volumes = deleted
	return res, nil
}

// prunable reports whether `volume prune` may delete a volume. The volume must have the given
// labels, where an empty value matches any value. No service may use the volume now, or need it
// again after being scaled up.
func prunable(s state.Snapshot, volume *warrenv1.Volume, labels map[string]string) bool {
	for key, value := range labels {
		if has, ok := volume.GetSpec().GetLabels()[key]; !ok || value != "" && value != has {
			return false
		}
	}
	for service := range requests.VolumeUsers(s, volume.GetSpec().GetName()) {
		if !requests.HoldsNothing(s, service) {
			return false
		}
	}
	if m := s.Mirror(volume.GetMeta().GetId()); m != nil && (m.GetHold() != nil || !mirrorwire.Volume(m).Settled()) {
		return false
	}
	return checkUnused(s, volume) == nil
}
