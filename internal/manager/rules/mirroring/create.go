package mirroring

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirror/arbiter"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxNamedNodes limits how many nodes a message about unfit nodes describes.
const maxNamedNodes = 3

// Create adds the mirror of a new, empty volume to the transaction that creates the volume, and
// returns warnings. `nodes` contains the nodes that a user has chosen for the copies, the writer
// first. Create chooses the remaining ones.
func Create(s state.Snapshot, t *state.Transaction, volume *warrenv1.Volume, nodes []*warrenv1.Node) ([]string, error) {
	m, err := Plan(s, volume, nodes)
	if err != nil {
		return nil, err
	}
	t.Create(m)
	return Warnings(s, m), nil
}

// Plan returns the mirror that Create would add.
func Plan(s state.Snapshot, volume *warrenv1.Volume, nodes []*warrenv1.Node) (*warrenv1.Mirror, error) {
	name, size := volume.GetSpec().GetName(), specs.MirrorSize(volume.GetSpec().GetSizeBytes())
	if err := cmp.Or(CheckUsers(s, name), CheckFolder(s, volume.GetSpec())); err != nil {
		return nil, err
	}
	var chosen []string
	for _, n := range nodes {
		if slices.Contains(chosen, n.GetMeta().GetId()) {
			return nil, refusal.Errorf(refusal.Mistake, "node %s is named twice: the copies need two different nodes", hostname(s, chosen[0]))
		}
		if err := Fits(s, n, size); err != nil {
			return nil, err
		}
		chosen = append(chosen, n.GetMeta().GetId())
	}
	if len(chosen) == 0 {
		b := BundleOf(s, name)
		writer := b.Writer()
		if len(b.pins) > 0 {
			writer = b.pins[0].node
		}
		if unfit(s, s.Node(writer), size) != "" {
			writer = b.best("", func(n *warrenv1.Node) bool { return unfit(s, n, size) == "" })
		}
		if writer == "" {
			return nil, refusal.NotPossible("no node can get a copy of mirrored volume %s: %s", name, whyNone(s, size))
		}
		chosen = append(chosen, writer)
	}
	if len(chosen) == 1 {
		chosen = append(chosen, Second(s, name, size, chosen[0]))
	}
	return New(s, volume, size, chosen[0], chosen[1], "")
}

// New returns the mirror of a volume with copies on the given nodes. The peer may be empty. For a
// conversion, `hold` is the id of the hold on the plain copy, which is on the writer's node.
func New(s state.Snapshot, volume *warrenv1.Volume, size int64, writer, peer, hold string) (*warrenv1.Mirror, error) {
	port, err := FreePort(s)
	if err != nil {
		return nil, err
	}
	m := &warrenv1.Mirror{
		Meta: &warrenv1.Meta{Id: volume.GetMeta().GetId()}, VolumeName: volume.GetSpec().GetName(), Port: port,
		DataId: id.New(), BeganEmpty: hold == "",
		Status: &warrenv1.MirrorStatus{State: warrenv1.MirrorState_MIRROR_STATE_CREATING, NodeIds: []string{writer}},
	}
	mirrorwire.SetVolume(m, arbiter.New(volume.GetMeta().GetId(), writer, peer, specs.MirrorSize(size), hold))
	return m, nil
}

// FreePort returns a port for a new mirror, which no other mirror has and no service publishes.
func FreePort(s state.Snapshot) (uint32, error) {
	taken := map[uint32]bool{}
	for m := range s.Mirrors() {
		taken[m.GetPort()] = true
	}
	for service := range s.Services() {
		for _, p := range specs.Publications(service.GetSpec()) {
			taken[p.GetPublished()] = true
		}
	}
	// The search begins at a port that varies. After a restore from an old backup, nodes can have
	// copies that the state does not know, and these would most likely use the first free port.
	const ports = mirrorwire.LastPort - mirrorwire.FirstPort + 1
	for i := range uint64(ports) {
		if port := mirrorwire.FirstPort + uint32((s.Index()+i)%ports); !taken[port] {
			return port, nil
		}
	}
	return 0, refusal.Errorf(refusal.Full, "each mirrored volume needs one of the ports from %d to %d, and all are in use: delete a mirrored volume",
		mirrorwire.FirstPort, mirrorwire.LastPort)
}

// CheckUsers returns an error if a volume cannot be mirrored because its users run on several
// nodes.
func CheckUsers(s state.Snapshot, name string) error {
	for _, u := range Users(s, name) {
		if specs.IsGlobal(u.Spec) {
			return refusal.NotPossible("volume %s cannot be mirrored: %s uses it on every node, "+
				"but only one node at a time can use a mirrored volume: use the mode replicated, or another volume", name, u)
		}
	}
	return nil
}

// CheckFolder returns an error if a volume stands for a folder that cannot be mirrored.
func CheckFolder(s state.Snapshot, spec *warrenv1.VolumeSpec) error {
	if spec.GetFolder() == nil {
		return nil
	}
	if path := spec.GetFolder().GetNodePath(); path != "" {
		return NodePathError(path)
	}
	for n := range s.Nodes() { // any of them can get a copy later
		if support := n.GetFacts().GetMirrors(); support != nil && support.GetMissing() == "" && !support.GetFoldersAndRepairs() {
			return refusal.NotPossible("%s cannot be mirrored, because node %s is too old for mirrored folders: run `warrenctl cluster upgrade`",
				spec.GetFolder().GetPath(), hostname(s, n.GetMeta().GetId()))
		}
	}
	return nil
}

// NodePathError returns why a path of a node cannot be mirrored.
func NodePathError(path string) error {
	return refusal.NotPossible("%s cannot be mirrored, because it is a path of a node: "+
		"move its data into a volume, as `warrenctl help mirrored-volumes` shows", path)
}

// CheckGrowth returns an error if a volume cannot get this size. It ignores a node that is down or
// removed, because that copy grows when the node returns, or is replaced.
func CheckGrowth(s state.Snapshot, m *warrenv1.Mirror, size int64) error {
	name, has := m.GetVolumeName(), m.GetRecord().GetSizeBytes()
	if problem := specs.CheckMirrorSize(size); problem != "" {
		return refusal.Errorf(refusal.Mistake, "%s", problem)
	}
	size = specs.MirrorSize(size)
	if wanted := max(has, s.Volume(m.GetMeta().GetId()).GetSpec().GetSizeBytes()); size < wanted {
		return refusal.NotPossible("mirrored volume %s has %s, and cannot shrink to %s: restore a backup into a new, smaller volume",
			name, units.BytesSize(float64(wanted)), units.BytesSize(float64(size)))
	}
	for _, node := range []string{writerOf(m), peerOf(m)} {
		if n := s.Node(node); size > has && !isAway(n) && n.GetFacts().GetMirrors() != nil {
			if why := lacksRoom(s, n, size-has); why != "" {
				return refusal.NotPossible("mirrored volume %s cannot grow to %s on node %s: %s",
					name, units.BytesSize(float64(size)), hostname(s, node), why)
			}
		}
	}
	return nil
}

// Warnings returns why a volume would not survive the loss of a machine.
func Warnings(s state.Snapshot, m *warrenv1.Mirror) (warnings []string) {
	if peerOf(m) == "" && m.GetReplacement() == "" {
		warnings = append(warnings, fmt.Sprintf("volume %s has only one copy until another node can get the second one: %s",
			m.GetVolumeName(), whyNone(s, m.GetRecord().GetSizeBytes(), writerOf(m))))
	}
	if TooFewManagers(s) {
		warnings = append(warnings, fmt.Sprintf("a takeover needs a majority of managers, and the cluster has only %s: "+
			"without a majority, the loss of either copy freezes all writes; three managers, or two and a witness, survive the loss of a machine",
			texts.Plural(max(1, managerCount(s)), "manager")))
	}
	return append(warnings, NodeWarnings(s, m)...)
}

// NodeWarnings returns what endangers the copies on the two nodes of a volume.
func NodeWarnings(s state.Snapshot, m *warrenv1.Mirror) (warnings []string) {
	for _, node := range []string{writerOf(m), peerOf(m)} {
		if text := s.Node(node).GetFacts().GetMirrors().GetWarning(); text != "" {
			warnings = append(warnings, "mirrored volumes on node "+hostname(s, node)+" are at risk: "+texts.FirstLine(text))
		}
	}
	return warnings
}

// TooFewManagers reports whether the loss of one machine can leave the managers without a majority.
func TooFewManagers(s state.Snapshot) bool { return managerCount(s) < 3 }

func managerCount(s state.Snapshot) int { return len(slices.Collect(s.Members())) }

// whyNone returns why the nodes cannot get a copy of this size, except those with the ids
// `without`.
func whyNone(s state.Snapshot, size int64, without ...string) string {
	var reasons []string
	nodes := map[string][]string{} // by reason
	for n := range s.Nodes() {
		if why := unfit(s, n, size); why != "" && !slices.Contains(without, n.GetMeta().GetId()) {
			if nodes[why] == nil {
				reasons = append(reasons, why)
			}
			nodes[why] = append(nodes[why], hostname(s, n.GetMeta().GetId()))
		}
	}
	if len(reasons) == 0 {
		return "add a node with `warrenctl machine add --mirror root@HOST`"
	}
	var parts []string
	for _, why := range reasons[:min(len(reasons), maxNamedNodes)] {
		names := slices.Sorted(slices.Values(nodes[why]))
		if more := len(names) - maxNamedNodes; more > 0 {
			names = append(names[:maxNamedNodes], fmt.Sprintf("%d more", more))
		}
		parts = append(parts, strings.Join(names, ", ")+": "+why)
	}
	return strings.Join(parts, "; ")
}

// AfterOthers explains the refusal of a volume for which a request has already planned other volumes. The
// free space that the refusal names excludes theirs.
func AfterOthers(err error, others int) error {
	if refused, is := errors.AsType[*refusal.Error](err); is && others > 0 {
		return refusal.Errorf(refused.Kind, "after planning the space for %s: %v", texts.Plural(others, "other volume"), err)
	}
	return err
}
