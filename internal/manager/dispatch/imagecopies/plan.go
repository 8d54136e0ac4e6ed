package imagecopies

import (
	"cmp"
	"hash/fnv"
	"iter"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// copies is the number of nodes that keep an image, for each platform of nodes.
const copies = 2

// Reports are what the nodes have reported about their images.
type Reports struct {
	held    map[string]map[string]*warrenv1.HeldImage // by digest and node
	missing map[string]map[string]*warrenv1.Reason    // by digest and node
}

// NewReports returns reports that contain these images, and the images that nodes cannot get.
func NewReports(held iter.Seq2[string, *warrenv1.HeldImage], missing iter.Seq2[string, *warrenv1.MissingImage]) *Reports {
	r := &Reports{held: map[string]map[string]*warrenv1.HeldImage{}, missing: map[string]map[string]*warrenv1.Reason{}}
	for node, image := range held {
		if r.held[image.GetDigest()] == nil {
			r.held[image.GetDigest()] = map[string]*warrenv1.HeldImage{}
		}
		r.held[image.GetDigest()][node] = image
	}
	for node, image := range missing {
		if r.missing[image.GetDigest()] == nil {
			r.missing[image.GetDigest()] = map[string]*warrenv1.Reason{}
		}
		r.missing[image.GetDigest()][node] = image.GetReason()
	}
	return r
}

// Plan returns the images that each node must keep, by the node's id. The choice changes as little as
// possible when nodes come and go.
func Plan(s state.Snapshot, images []Image, r *Reports) map[string][]*warrenv1.KeepImage {
	platforms := map[string]bool{}
	for n := range s.Nodes() {
		if shares(n) {
			platforms[platform(n)] = true
		}
	}
	if len(platforms) == 0 {
		return nil // all agents are older
	}
	chosen := map[string]map[string]*warrenv1.KeepImage{} // by digest and node
	for _, image := range images {
		if chosen[image.Digest] == nil {
			chosen[image.Digest] = map[string]*warrenv1.KeepImage{}
		}
		of := len(platforms)
		if image.Whole {
			of = 1 // any node can keep the image for the others
		}
		standby := slices.DeleteFunc(slices.Clone(image.Standby), func(id string) bool { return !shares(s.Node(id)) || !image.Admits(s.Node(id)) })
		for _, node := range append(choose(s, image, r, chosen[image.Digest], of), standby...) {
			if chosen[image.Digest][node] != nil {
				continue
			}
			chosen[image.Digest][node] = &warrenv1.KeepImage{Image: image.Name, Whole: image.Whole, SizeBytes: r.size(image.Digest)}
		}
	}
	for _, image := range images {
		keepLastCopies(s, image, r, chosen[image.Digest])
	}
	plan := map[string][]*warrenv1.KeepImage{}
	for _, nodes := range chosen {
		for node, image := range nodes {
			plan[node] = append(plan[node], image)
		}
	}
	for _, list := range plan {
		slices.SortFunc(list, func(a, b *warrenv1.KeepImage) int { return strings.Compare(a.GetImage(), b.GetImage()) })
	}
	return plan
}

func platform(n *warrenv1.Node) string { return n.GetFacts().GetOs() + "/" + n.GetFacts().GetArch() }

func (r *Reports) size(digest string) (size uint64) {
	for _, image := range r.held[digest] {
		size = max(size, image.GetSizeBytes())
	}
	return size
}

// candidate is a node that may keep an image.
type candidate struct {
	node, platform string
	rank           int
	hash           uint64
}

// compare returns a negative number if a is chosen before b.
func (a candidate) compare(b candidate) int {
	return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.hash, b.hash), strings.Compare(a.node, b.node))
}

// The order in which nodes are chosen.
const (
	chosenBefore = iota // for another service with the same image
	has                 // the node has the image
	needs               // a task of the node needs the image
	may
	cannot // the node has reported that it cannot get the image
)

// choose returns the nodes that keep an image. With one platform, the platforms of nodes do not matter.
func choose(s state.Snapshot, image Image, r *Reports, before map[string]*warrenv1.KeepImage, platforms int) (nodes []string) {
	var all []candidate
	consider := func(n *warrenv1.Node) {
		if !keeps(n) || !image.Admits(n) {
			return
		}
		id := n.GetMeta().GetId()
		rank := may
		switch {
		case before[id] != nil:
			rank = chosenBefore
		case r.has(image, id):
			rank = has
		case image.Runs != nil && image.Runs(id):
			rank = needs
		case r.missing[image.Digest][id] != nil:
			rank = cannot
		}
		if rank < may || n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY {
			all = append(all, candidate{id, platform(n), rank, hash(image.Digest, id)})
		}
	}
	// A node can get the image from its registry, or, if no registry has it, from a node that has the whole.
	// Otherwise only nodes that have a part keep what they have.
	available := !image.Whole
	for id := range r.held[image.Digest] {
		if n := s.Node(id); n != nil {
			consider(n)
			available = available || r.has(image, id) && n.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY
		}
	}
	exist := 0
	for _, c := range all {
		if c.rank <= has {
			exist++
		}
	}
	if available && !image.postponed() && (platforms > 1 || exist < copies) {
		all = nil
		for n := range s.Nodes() {
			consider(n)
		}
	}
	slices.SortFunc(all, candidate.compare)
	count := map[string]int{}
	for _, c := range all {
		if platforms <= 1 {
			c.platform = ""
		}
		if count[c.platform] < copies {
			count[c.platform]++
			nodes = append(nodes, c.node)
		}
	}
	return nodes
}

// keepLastCopies adds nodes that have an image to the chosen ones, whatever their state and their
// availability, until enough of the chosen nodes are ready and have the image: two for a pushed image,
// and one for an image that a registry has, too. Only chosen nodes count, because all others may delete the
// image at any time.
func keepLastCopies(s state.Snapshot, image Image, r *Reports, chosen map[string]*warrenv1.KeepImage) {
	safe, enough := 0, 1
	if image.Pushed {
		enough = copies
	}
	var others []candidate
	for id := range r.held[image.Digest] {
		node, rank := s.Node(id), may
		if r.has(image, id) && node.GetStatus().GetState() == warrenv1.NodeState_NODE_STATE_READY {
			rank = has
		}
		if chosen[id] == nil && node != nil {
			others = append(others, candidate{node: id, rank: rank, hash: hash(image.Digest, id)})
		} else if rank == has {
			safe++
		}
	}
	slices.SortFunc(others, candidate.compare)
	for _, c := range others {
		if safe >= enough {
			return
		}
		if c.rank == has {
			safe++
		}
		// The node keeps what it has, and gets no further blobs.
		chosen[c.node] = &warrenv1.KeepImage{Image: image.Name, SizeBytes: r.size(image.Digest)}
	}
}

// has reports whether a node has all of an image that a copy must have.
func (r *Reports) has(image Image, node string) bool {
	held := r.held[image.Digest][node]
	return held != nil && (held.GetWhole() || !image.Whole)
}

// keeps reports whether a node can get images for others: it is not lost, it is not drained, and its agent
// can do this.
func keeps(n *warrenv1.Node) bool {
	return n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_DOWN &&
		n.GetSpec().GetAvailability() != warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN && shares(n)
}

func shares(n *warrenv1.Node) bool {
	return slices.Contains(n.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_IMAGES)
}

// hash orders the nodes differently for each image, so that images are spread over the nodes, and most
// images stay where they are when a node is added or removed (rendezvous hashing).
func hash(digest, node string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(digest + " " + node)) // never fails
	return h.Sum64()
}
