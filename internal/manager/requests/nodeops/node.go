package nodeops

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/planning"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/floating"
	"github.com/cuemby/warren/internal/manager/rules/netconfig"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/slot"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Handler manages nodes.
type Handler struct {
	Store    *state.Store
	Write    requests.Writer
	Exchange *relay.Exchange
	// Held, which may be nil, iterates over the images that nodes have, with the ids of these nodes.
	Held func() iter.Seq2[string, *warrenv1.HeldImage]
}

var _ warrenv1connect.NodeServiceHandler = (*Handler)(nil)

// ListNodes implements warrenv1connect.NodeServiceHandler.
func (h *Handler) ListNodes(_ context.Context, req *warrenv1.ListNodesRequest) (*warrenv1.ListNodesResponse, error) {
	after, err := requests.ParseToken(req.GetPageToken(), 2)
	if err != nil {
		return nil, err
	}
	s, size := h.Store.Snapshot(), requests.PageSize(req.GetPageSize())
	nodes := slices.SortedFunc(s.Nodes(), func(a, b *warrenv1.Node) int { return slices.Compare(nodePlace(a), nodePlace(b)) })
	if after != nil {
		first, there := slices.BinarySearchFunc(nodes, after, func(n *warrenv1.Node, c requests.Cursor) int { return slices.Compare(nodePlace(n), c) })
		if there {
			first++
		}
		nodes = nodes[first:]
	}
	res := &warrenv1.ListNodesResponse{}
	if len(nodes) > size {
		nodes = nodes[:size]
		res.NextPageToken = nodePlace(nodes[size-1]).Token()
	}
	view := newNodeView(s)
	for _, n := range nodes {
		res.Nodes = append(res.Nodes, view.entry(n))
	}
	return res, nil
}

// nodePlace returns the position of a node in the list of all nodes. The list is ordered by
// hostname and then by id, because several nodes can have the same hostname.
func nodePlace(n *warrenv1.Node) requests.Cursor {
	return requests.Cursor{n.GetFacts().GetHostname(), n.GetMeta().GetId()}
}

// nodeView creates the list entries of nodes, with their number of tasks and reserved resources. It
// caches the resources of each revision, because many tasks have the same revision.
type nodeView struct {
	snapshot state.Snapshot
	judge    condition.Judge
	reserved map[requests.Revision]*warrenv1.Resources
}

func newNodeView(s state.Snapshot) *nodeView {
	return &nodeView{snapshot: s, judge: condition.New(s, time.Now()), reserved: map[requests.Revision]*warrenv1.Resources{}}
}

func (v *nodeView) entry(n *warrenv1.Node) *warrenv1.NodeEntry {
	e := &warrenv1.NodeEntry{
		Node: n, Reserved: &warrenv1.Resources{}, WireguardEndpoint: netconfig.WireGuardEndpoint(n), Ingress: ingressMark(v.snapshot, n),
		Condition: v.judge.OfNode(n),
	}
	for t := range v.snapshot.TasksByNode(n.GetMeta().GetId()) {
		if lifecycle.Ended(t.GetStatus().GetState()) {
			continue
		}
		e.Tasks++
		r := v.reservation(requests.Revision{Service: t.GetServiceId(), Number: t.GetRevision()})
		e.Reserved.NanoCpus += r.GetNanoCpus()
		e.Reserved.MemoryBytes += r.GetMemoryBytes()
		for kind, count := range r.GetDevices() {
			if count < 0 {
				count = n.GetFacts().GetResources().GetDevices()[kind]
			}
			if e.Reserved.Devices == nil {
				e.Reserved.Devices = map[string]int64{}
			}
			e.Reserved.Devices[kind] += count
		}
	}
	return e
}

func (v *nodeView) reservation(of requests.Revision) *warrenv1.Resources {
	r, known := v.reserved[of]
	if !known {
		r = v.snapshot.Revision(of.Service, of.Number).GetTask().GetReservations()
		v.reserved[of] = r
	}
	return r
}

// GetNode implements warrenv1connect.NodeServiceHandler.
func (h *Handler) GetNode(_ context.Context, req *warrenv1.GetNodeRequest) (*warrenv1.GetNodeResponse, error) {
	s := h.Store.Snapshot()
	node, err := requests.FindNode(s, req.GetRef())
	if err != nil {
		return nil, err
	}
	return &warrenv1.GetNodeResponse{Entry: newNodeView(s).entry(node), RestartWaits: planning.RestartWaits(s, node, time.Now())}, nil
}

// UpdateNode implements warrenv1connect.NodeServiceHandler.
func (h *Handler) UpdateNode(ctx context.Context, req *warrenv1.UpdateNodeRequest) (*warrenv1.UpdateNodeResponse, error) {
	return requests.Decide(ctx, h.Write, req, update)
}

func update(s state.Snapshot, t *state.Transaction, call requests.Call, req *warrenv1.UpdateNodeRequest) (*warrenv1.UpdateNodeResponse, error) {
	node, err := requests.FindNode(s, req.GetRef())
	if err != nil {
		return nil, err
	}
	if err := requests.UnwrittenNode(node, req.GetVersion()); err != nil {
		return nil, err
	}
	spec := proto.CloneOf(req.GetSpec())
	if err := checkNode(s, node, spec); err != nil {
		return nil, err
	}
	if err := limitDrain(spec, req.GetDrainWithin(), call.Now); err != nil {
		return nil, err
	}
	if !proto.Equal(node.GetSpec(), spec) {
		state.Update(t, node, func(after *warrenv1.Node) {
			after.Spec, after.WrittenOver, after.WrittenBy = spec, node.GetMeta().GetVersion(), call.User
			node = after
		})
	}
	res := &warrenv1.UpdateNodeResponse{Node: node, Warnings: floating.UpdateWarnings(s, node)}
	if spec.GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN {
		res.Warnings = slices.Concat(res.GetWarnings(), planning.DrainWarnings(s, node, call.Now), floating.DrainWarnings(s, node),
			differentCopies(s, node))
	}
	return res, nil
}

// checkNode checks the new spec of a node against the rules that cannot be written in the .proto
// files. If the spec has no key generation, checkNode sets the current one. It writes the IPv6 range
// in its shortest form.
func checkNode(s state.Snapshot, node *warrenv1.Node, spec *warrenv1.NodeSpec) error {
	spec.KeyGeneration = cmp.Or(spec.GetKeyGeneration(), node.GetSpec().GetKeyGeneration())
	if was := node.GetSpec().GetKeyGeneration(); spec.GetKeyGeneration() < was {
		return refusal.Invalid(reason.NewProblem("key_generation", fmt.Sprintf("can only grow and is %d now: write %d to make the node create a new key", was, was+1),
			"spec", "key_generation"))
	}
	if err := checkIPv6Range(s, node, spec); err != nil {
		return err
	}
	endpoint := spec.GetWireguardEndpoint()
	if endpoint == "" || endpoint == node.GetSpec().GetWireguardEndpoint() {
		return nil
	}
	if why := badEndpoint(endpoint); why != "" {
		return refusal.Invalid(reason.NewProblem("wireguard_endpoint", why, "spec", "wireguard_endpoint"))
	}
	if at, err := netip.ParseAddrPort(endpoint); err == nil && s.Address(at.Addr().Unmap().String()) != nil {
		problem := at.Addr().String() + " is a floating address, which moves to other nodes: use an address of this machine"
		return refusal.Invalid(reason.NewProblem("wireguard_endpoint", problem, "spec", "wireguard_endpoint"))
	}
	for other := range s.Nodes() {
		if other.GetMeta().GetId() != node.GetMeta().GetId() && other.GetSpec().GetWireguardEndpoint() == endpoint {
			return refusal.Invalid(reason.NewProblem("wireguard_endpoint", fmt.Sprintf("%s is already the endpoint of %s: each node needs its own address and port", endpoint, requests.NodeName(other)),
				"spec", "wireguard_endpoint"))
		}
	}
	return nil
}

// limitDrain sets the deadline of a drain. The deadline is the time `now` plus the duration
// `within`. If the node is not drained, limitDrain removes its deadline.
func limitDrain(spec *warrenv1.NodeSpec, within *durationpb.Duration, now time.Time) error {
	switch {
	case spec.GetAvailability() == warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN:
		if within != nil {
			spec.DrainDeadline = timestamppb.New(now.Add(within.AsDuration()))
		}
	case within != nil:
		return refusal.Invalid(reason.NewProblem("drain_within", "is only possible for a drain: set the availability to drain, or remove this field", "drain_within"))
	default:
		spec.DrainDeadline = nil
	}
	return nil
}

// badEndpoint returns the reason why other nodes could not reach a node's WireGuard at this
// address. It returns "" if the address is usable.
func badEndpoint(text string) string {
	const example = "write ADDRESS:PORT, such as 203.0.113.7:7421 or [2001:db8::7]:7421"
	at, err := netip.ParseAddrPort(text)
	switch {
	case err != nil:
		if host, _, err := net.SplitHostPort(text); err == nil && host != "" && strings.Trim(host, "0123456789.:") != "" && !strings.Contains(host, ":") {
			return fmt.Sprintf("%q is a name, and nodes would not notice when its address changes: %s", host, example)
		}
		return fmt.Sprintf("%q is not an address with a port: %s", text, example)
	case at.Port() == 0:
		return "port 0 cannot be used: " + example
	case at.Addr().Zone() != "" || at.Addr().IsLinkLocalUnicast():
		return fmt.Sprintf("%s can only be reached on one link: use an address that every node can reach", at.Addr())
	case at.Addr().Is4In6():
		return "write " + netip.AddrPortFrom(at.Addr().Unmap(), at.Port()).String()
	case at.Addr().IsUnspecified(), at.Addr().IsLoopback(), at.Addr().IsMulticast():
		return fmt.Sprintf("other nodes cannot reach this node at %s: use an address of the machine, or the public address that forwards to it", at.Addr())
	}
	return ""
}

// DeleteNode implements warrenv1connect.NodeServiceHandler. It also revokes the node's certificate.
// The liveness loop then marks the node's tasks as lost, and the retention loop deletes the records
// of its copies of volumes.
func (h *Handler) DeleteNode(ctx context.Context, req *warrenv1.DeleteNodeRequest) (*warrenv1.DeleteNodeResponse, error) {
	return requests.Decide(ctx, h.Write, req, h.remove)
}

func (h *Handler) remove(s state.Snapshot, t *state.Transaction, call requests.Call, req *warrenv1.DeleteNodeRequest) (*warrenv1.DeleteNodeResponse, error) {
	if r := removedNode(s, req.GetRef()); r != nil {
		return &warrenv1.DeleteNodeResponse{Node: nodeOf(r)}, nil
	}
	node, err := requests.FindNodeToRemove(s, req.GetRef())
	if err != nil {
		return nil, err
	}
	lost := onlyCopies(s, node.GetMeta().GetId())
	warnings := slices.Concat(lostData(condition.New(s, call.Now), node, lost), lostMirrors(s, node.GetMeta().GetId()),
		h.lostImages(s, node), remainingManager(s, node))
	if problem := needsForce(s, node, lost); problem != "" && !req.GetForce() {
		if len(warnings) > 0 {
			problem += "\nWith --force:\n  " + strings.Join(warnings, "\n  ")
		}
		return nil, refusal.Errorf(refusal.NotPossibleNow, "%s", problem)
	}
	t.Delete(node)
	authority.Remove(t, s, node.GetMeta().GetId(), call.Now)
	return &warrenv1.DeleteNodeResponse{Node: node, Warnings: warnings}, nil
}

// needsForce returns why a node is removed only with --force, and what to do instead. It returns "" if
// the removal is safe. `lost` are the volumes of which the node has the only copy.
func needsForce(s state.Snapshot, node *warrenv1.Node, lost []string) string {
	if now := node.GetStatus().GetState(); now != warrenv1.NodeState_NODE_STATE_DOWN {
		move := ""
		if len(lost) > 0 {
			move = "move its data with `warrenctl node drain --move-volumes " + s.Hostname(node.GetMeta().GetId()) + "`, "
		}
		return fmt.Sprintf("%s is %s, not down: %sstop its warren-agent if it still runs, and wait until the node is down, or use --force",
			requests.NodeName(node), texts.Enum(now), move)
	}
	if len(lost) == 0 {
		return ""
	}
	restore := ""
	for c := range s.VolumeCopiesByNode(node.GetMeta().GetId()) {
		b := stackdata.VolumeBackup(s, c.GetVolumeName(), c)
		if b.VolumeBackup != nil && slot.Readable(s, b.VolumeBackup) && slices.Contains(lost, c.GetVolumeName()) {
			restore = "if the machine is lost, restore before you remove the node: `" + b.RestoreCommand(c.GetVolumeName(), "") + "`; otherwise "
			break
		}
	}
	return fmt.Sprintf("%s has the only copy of %s: %sstart this node again and move the data with `warrenctl volume move`, "+
		"or use --force to remove the node with this data", requests.NodeName(node), volumeNames(lost), restore)
}

// lostData describes the volumes that are lost with a node: who uses them, and their latest backups.
func lostData(j condition.Judge, node *warrenv1.Node, volumes []string) (lines []string) {
	for c := range j.VolumeCopiesByNode(node.GetMeta().GetId()) {
		if c.GetSuperseded() && !c.GetDeleting() {
			lines = append(lines, "the old copy of volume "+c.GetVolumeName()+", which a restore has replaced, is lost with the node")
			continue
		}
		if !slices.Contains(volumes[:min(len(volumes), maxVolumeNames)], c.GetVolumeName()) {
			continue
		}
		line := "volume " + c.GetVolumeName() + " is lost with the node"
		line += usersOfLostCopy(j.Snapshot, c)
		switch b := stackdata.VolumeBackup(j.Snapshot, c.GetVolumeName(), c); {
		case b.VolumeBackup == nil:
			line += "; no schedule has a backup of it"
		case !slot.Readable(j.Snapshot, b.VolumeBackup):
			line += "; its backups are only on the disk of manager " + b.GetManager() + ", which is away"
		case b.GetManager() != "" && strings.EqualFold(b.GetManager(), node.GetFacts().GetHostname()):
			line += "; its last backup is only on the disk of this machine: copy " + b.GetFile() + " to another machine"
		default:
			// The id is needed, because a stack's next backups will contain an empty volume.
			line += fmt.Sprintf("; its last backup is from %s: `%s` restores it",
				j.Time(b.GetAt()), b.RestoreCommand(c.GetVolumeName(), " --stop")+texts.WithPrefix(" --backup ", b.ID))
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	return lines
}

// usersOfLostCopy returns the part of a sentence that says which tasks start without the data of a copy.
// The copy also lists slots of services that were removed, or that no longer mount the volume.
func usersOfLostCopy(s state.Snapshot, c *warrenv1.VolumeCopy) string {
	var slots []string
	with := "an empty volume"
	for _, name := range c.GetSlots() {
		service, _, _ := strings.Cut(name, ".")
		mounts := s.ServiceByName(service).GetSpec().GetTask().GetContainer().GetMounts()
		i := slices.IndexFunc(mounts, func(m *warrenv1.Mount) bool {
			return specs.IsNamedVolume(m) && (m.GetSource() == c.GetVolumeName() || strings.Contains(m.GetSource(), "{{"))
		})
		if i < 0 {
			continue
		}
		if slots = append(slots, name); mounts[i].GetVolume().GetFiles() != "" {
			with = "only the files of its deploy"
		}
	}
	if len(slots) == 0 {
		return ""
	}
	return ", and " + strings.Join(slots, ", ") + " starts with " + with
}

// removedNode returns the record of the node with this id or hostname if it was already removed,
// and nil otherwise. `node rm` must succeed for such a node: in the first release, a node stayed in
// the state after `cluster leave`, and scripts then removed it with `node rm`. Without removedNode,
// `node rm` could instead remove another node whose id happens to begin with this hostname.
func removedNode(s state.Snapshot, ref string) (found *statev1.RemovedMember) {
	if s.Node(ref) != nil {
		return nil
	}
	for range s.NodesByHostname(ref) {
		return nil
	}
	for _, r := range s.Authority().GetRemoved() {
		if r.GetHostname() != "" && (r.GetHostname() == ref || r.GetName() == ref) {
			found = r // the last one, if several nodes had this hostname
		}
	}
	return found
}

// nodeOf returns a removed node as far as the managers still know it.
func nodeOf(r *statev1.RemovedMember) *warrenv1.Node {
	return &warrenv1.Node{Meta: &warrenv1.Meta{Id: r.GetName()}, Facts: &warrenv1.NodeFacts{Hostname: r.GetHostname()}}
}

// onlyCopies returns the names of the volumes whose data would be lost together with this node,
// sorted alphabetically. If a slot uses this node's copy or used it last, copies on other nodes do
// not count, because their data is different.
func onlyCopies(s state.Snapshot, nodeID string) []string {
	var names []string
	for c := range s.VolumeCopiesByNode(nodeID) {
		elsewhere := false
		for other := range s.VolumeCopies(c.GetVolumeId()) {
			elsewhere = elsewhere || other.GetNodeId() != nodeID && other.GetStored() && state.Usable(other) && s.Node(other.GetNodeId()) != nil
		}
		if c.GetStored() && state.Usable(c) && (!elsewhere || hasSlotData(s, c)) {
			names = append(names, c.GetVolumeName())
		}
	}
	for _, m := range onlyMirrorCopies(s, nodeID) {
		names = append(names, m.GetVolumeName())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// hasSlotData reports whether a slot of a replicated service uses a copy, or used it last. Slots of
// global services do not count, because they disappear together with their node.
func hasSlotData(s state.Snapshot, c *warrenv1.VolumeCopy) bool {
	return slices.ContainsFunc(c.GetSlots(), func(slot string) bool {
		name, _, _ := strings.Cut(slot, ".")
		return !specs.IsGlobal(s.ServiceByName(name).GetSpec())
	})
}

// maxVolumeNames limits how many volumes an error names.
const maxVolumeNames = 10

// volumeNames returns the names of volumes for a message.
func volumeNames(names []string) string {
	switch n := len(names); {
	case n == 1:
		return "volume " + names[0]
	case n > maxVolumeNames:
		return fmt.Sprintf("%d volumes: %s …", n, strings.Join(names[:maxVolumeNames], ", "))
	}
	return "volumes " + strings.Join(names, ", ")
}

// peersTimeout limits how long an agent may take to return its peers, including the time to
// connect.
const peersTimeout = 15 * time.Second

// GetNodePeers implements warrenv1connect.NodeServiceHandler.
func (h *Handler) GetNodePeers(ctx context.Context, req *warrenv1.GetNodePeersRequest) (*warrenv1.GetNodePeersResponse, error) {
	node, err := requests.FindNode(h.Store.Snapshot(), req.GetRef())
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, peersTimeout, requests.ErrNoAnswer)
	defer cancel()
	res := &warrenv1.GetNodePeersResponse{}
	ask := &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Peers{Peers: &warrenv1.PeersPurpose{}}}
	err = requests.AskAgent(ctx, h.Exchange, node, ask, func(m *warrenv1.RelayRequest) {
		res.Peers = append(res.Peers, m.GetPeers().GetPeers()...)
	})
	if err != nil {
		return nil, refusal.Errorf(refusal.Away, "%s cannot return its peers: %v", requests.NodeName(node), err)
	}
	s := h.Store.Snapshot()
	for _, p := range res.GetPeers() {
		p.Hostname = s.Node(p.GetNodeId()).GetFacts().GetHostname()
	}
	return res, nil
}
