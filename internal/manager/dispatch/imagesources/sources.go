package imagesources

import (
	"bytes"
	"encoding/hex"
	"iter"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// avoidTime is how long a node is not offered to a node that could not reach it, and how long a
	// slow node is offered only if there is no other.
	avoidTime = 5 * time.Minute
	// distrustTime is how long a node is not offered to any node after it has sent wrong content.
	distrustTime = time.Hour
	// unusedTime is how long a blob stays in memory after the last pull that needed it.
	unusedTime = 30 * time.Second
)

// Options configures Sources.
type Options struct {
	Store *state.Store
	// Held iterates over the images that nodes have: see Dispatcher.HeldImages.
	Held func() iter.Seq2[string, *warrenv1.HeldImage]
	// Keeps reports whether a node must keep an image, although perhaps no task needs it. It may be nil.
	Keeps func(node, digest string) bool
	// Expected returns the images that a node gets for tasks which are not assigned to it yet. It may be nil.
	Expected func(s state.Snapshot, node string) []string
	// Pushed reports whether a user has pushed this image to the cluster. No registry has it then.
	// Pushed may be nil.
	Pushed func(s state.Snapshot, digest string) bool
	Logger *slog.Logger
}

// Sources chooses the sources of blobs. It is safe for concurrent use.
type Sources struct {
	Options

	mu    sync.Mutex
	blobs map[string]*blob // by digest
	// clients contains, for each node that sends blobs, the nodes that receive them, and how many.
	clients map[string]map[string]int
	// unreached contains, for each node, when other nodes could not reach it.
	unreached map[string]map[string]time.Time
	slow      map[string]time.Time // until when a node is offered only if there is no other
	distrust  map[string]time.Time // until when a node is not offered
}

// blob is a blob that nodes need at the moment.
type blob struct {
	digest  string
	size    uint64             // 0 if it is not known
	pushed  bool               // no registry has it
	holders map[string]bool    // the nodes that have the whole blob
	fetches map[string]*fetch  // by the receiving node
	pulls   map[*pull]struct{} // that have asked for the blob and have not ended
	unused  time.Time          // when the last pull has ended
	refused time.Time          // when a node could not get the blob from the registry
	fastest float64            // the highest rate of a fetch, in bytes per second
}

// New returns Sources without any pull.
func New(o Options) *Sources {
	if o.Keeps == nil {
		o.Keeps = func(_, _ string) bool { return false }
	}
	if o.Pushed == nil {
		o.Pushed = func(state.Snapshot, string) bool { return false }
	}
	return &Sources{
		Options: o, blobs: map[string]*blob{}, clients: map[string]map[string]int{},
		unreached: map[string]map[string]time.Time{}, slow: map[string]time.Time{}, distrust: map[string]time.Time{},
	}
}

// blob returns what is known about a blob. At the first call for a blob, it searches the images of all
// nodes.
func (s *Sources) blob(digest string, size uint64, pushed bool, now time.Time) *blob {
	for key, b := range s.blobs {
		if len(b.pulls) == 0 && now.Sub(b.unused) > unusedTime {
			delete(s.blobs, key)
		}
	}
	b := s.blobs[digest]
	if b == nil {
		b = &blob{digest: digest, holders: Holders(s.Held(), digest), fetches: map[string]*fetch{}, pulls: map[*pull]struct{}{}}
		s.blobs[digest] = b
	} else if len(b.pulls) == 0 && len(b.holders) == 0 {
		b.holders = Holders(s.Held(), digest) // nodes may have reported it since
	}
	b.size, b.pushed = max(b.size, size), b.pushed || pushed
	return b
}

// Holders returns the nodes that have reported an image with this blob.
func Holders(held iter.Seq2[string, *warrenv1.HeldImage], digest string) map[string]bool {
	found := map[string]bool{}
	text, is := strings.CutPrefix(digest, "sha256:")
	sum, err := hex.DecodeString(text)
	if !is || err != nil {
		return found
	}
	for node, image := range held {
		if found[node] {
			continue
		}
		for blob := range slices.Chunk(image.GetBlobs(), len(sum)) {
			if bytes.Equal(blob, sum) {
				found[node] = true
				break
			}
		}
	}
	return found
}

// address returns the address where a node gives blobs to other nodes. It is empty if the node cannot
// do this now.
func address(s state.Snapshot, id string) string {
	node := s.Node(id)
	if node.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY ||
		!slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_IMAGES) {
		return ""
	}
	subnet, err := netip.ParsePrefix(node.GetNetwork().GetSubnet())
	if err != nil {
		return ""
	}
	return subnet.Masked().Addr().Next().String()
}
