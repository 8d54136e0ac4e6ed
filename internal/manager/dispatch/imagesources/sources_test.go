package imagesources

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// world is a cluster whose nodes pull images.
type world struct {
	t    *testing.T
	s    *Sources
	held map[string][]*warrenv1.HeldImage // by node
	now  time.Time
	pull map[string]*pull
}

// newWorld returns a cluster with nodes n1 and up.
func newWorld(t *testing.T, nodes int) *world {
	t.Helper()
	objects := []state.Object{statetest.Cluster()}
	for i := range nodes {
		objects = append(objects, statetest.Node(fmt.Sprint("n", i+1), func(n *warrenv1.Node) {
			n.Facts.Features = append(n.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_IMAGES)
			n.Network = &warrenv1.NodeNetwork{Subnet: fmt.Sprintf("10.208.%d.0/24", i+1)}
		}))
	}
	w := &world{t: t, held: map[string][]*warrenv1.HeldImage{}, now: time.Unix(1e9, 0), pull: map[string]*pull{}}
	w.s = New(Options{Store: statetest.New(t, objects...), Logger: slog.New(slog.DiscardHandler), Held: func() iter.Seq2[string, *warrenv1.HeldImage] {
		return func(yield func(string, *warrenv1.HeldImage) bool) {
			for node, images := range w.held {
				for _, image := range images {
					if !yield(node, image) {
						return
					}
				}
			}
		}
	}})
	return w
}

// layer is the digest of a blob, and its sum as in reports.
func layer(name string) (digest string, sum []byte) {
	of := sha256.Sum256([]byte(name))
	return fmt.Sprintf("sha256:%x", of), of[:]
}

// hold makes a node report an image with a blob.
func (w *world) hold(node, blob string) {
	_, sum := layer(blob)
	w.held[node] = append(w.held[node], &warrenv1.HeldImage{Digest: blob, Blobs: append(make([]byte, 32), sum...)})
}

const size = 1 << 30

// ask asks for the source of a blob, and returns a node or "registry".
func (w *world) ask(node, blob string, offset uint64, failure warrenv1.BlobFailure) string {
	w.t.Helper()
	digest, _ := layer(blob)
	return w.send(node, &warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Locate{
		Locate: &warrenv1.LocateBlob{Digest: digest, Size: size, Offset: offset, Failure: failure},
	}})
}

func (w *world) locate(node, blob string) string {
	w.t.Helper()
	return w.ask(node, blob, 0, warrenv1.BlobFailure_BLOB_FAILURE_UNSPECIFIED)
}

// progress reports how much a node has received. It returns its new source, or an empty string.
func (w *world) progress(node, blob string, offset uint64) string {
	w.t.Helper()
	digest, _ := layer(blob)
	return w.send(node, &warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Progress{
		Progress: &warrenv1.BlobProgress{Blobs: []*warrenv1.BlobOffset{{Digest: digest, Offset: offset}}},
	}})
}

func (w *world) receive(node, blob string) {
	w.t.Helper()
	digest, _ := layer(blob)
	w.send(node, &warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Received{Received: &warrenv1.BlobReceived{Digest: digest}}})
}

func (w *world) send(node string, m *warrenv1.LocateImageRequest) string {
	w.t.Helper()
	p := w.pull[node]
	if p == nil {
		p = &pull{node: node, unreached: map[string]bool{}, ready: make(chan struct{}, 1)}
		w.pull[node] = p
	}
	w.s.handle(p, m, w.now)
	answers := p.take()
	switch {
	case len(answers) == 0:
		return ""
	case len(answers) > 1:
		w.t.Fatalf("%s got %d answers", node, len(answers))
	case answers[0].GetNodeId() == "":
		return "registry"
	case answers[0].GetAddress() == "":
		w.t.Fatalf("the answer %v has no address", answers[0])
	}
	return answers[0].GetNodeId()
}

func (w *world) end(node string) {
	w.s.end(w.pull[node])
	delete(w.pull, node)
}

func (w *world) expect(step, got, want string) {
	w.t.Helper()
	if got != want {
		w.t.Errorf("%s: got source %q, want %q", step, got, want)
	}
}

// One node asks the registry. Each other node follows another one, and nobody sends to two nodes.
func TestNodesFormChain(t *testing.T) {
	const nodes = 50
	w := newWorld(t, nodes)
	sends := map[string]int{}
	for i := range nodes {
		for _, blob := range []string{"a", "b"} {
			sends[blob+" from "+w.locate(fmt.Sprint("n", i+1), blob)]++
		}
	}
	for from, n := range sends {
		if n != 1 {
			t.Errorf("%s: %d nodes", from, n)
		}
	}
	if len(sends) != 2*nodes || sends["a from registry"] != 1 || sends["b from registry"] != 1 {
		t.Errorf("got %v", sends)
	}
}

// Manifests and configurations reach all nodes through few other nodes.
func TestSmallBlobReachesNodesThroughTree(t *testing.T) {
	const nodes = 200
	w := newWorld(t, nodes)
	digest, _ := layer("manifest")
	clients, depth := map[string]int{}, map[string]int{}
	for i := range nodes {
		node := fmt.Sprint("n", i+1)
		source := w.send(node, &warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Locate{Locate: &warrenv1.LocateBlob{Digest: digest}}})
		clients[source]++
		depth[node] = depth[source] + 1
		if depth[node] > 4 || source != "registry" && clients[source] > maxSmallClients {
			t.Fatalf("%s gets it from %s, at depth %d", node, source, depth[node])
		}
	}
	if clients["registry"] != 1 {
		t.Errorf("%d nodes ask the registry", clients["registry"])
	}
	w.expect("a layer from a node that sends only manifests", w.locate("n1", "a")+w.locate("n2", "a"), "registryn1")
}

func TestNodesWithWholeBlobComeFirst(t *testing.T) {
	w := newWorld(t, 6)
	w.hold("n1", "a")
	w.hold("n2", "a")
	w.hold("n9", "a") // not in the cluster any more
	w.expect("first", w.locate("n3", "a"), "n1")
	w.expect("second", w.locate("n4", "a"), "n2")
	w.expect("both are busy", w.locate("n5", "a"), "n3")
	w.receive("n3", "a")
	w.expect("n1 is free again", w.locate("n6", "a"), "n1")
}

func TestFailedSourceIsReplaced(t *testing.T) {
	w := newWorld(t, 6)
	w.hold("n1", "a")
	w.hold("n2", "a")
	w.expect("start", w.locate("n3", "a"), "n1")
	w.expect("unreachable", w.ask("n3", "a", 0, warrenv1.BlobFailure_BLOB_FAILURE_UNREACHABLE), "n2")
	w.expect("another blob of the same pull", w.locate("n3", "b"), "registry")
	w.hold("n1", "c")
	w.expect("a blob that only the unreachable node has", w.locate("n3", "c"), "registry")
	w.expect("another node", w.locate("n4", "a"), "n1")
	w.expect("unreachable for another node", w.ask("n4", "a", 0, warrenv1.BlobFailure_BLOB_FAILURE_UNREACHABLE), "n3")
	w.end("n3")
	w.end("n4")
	w.hold("n1", "d")
	w.expect("two nodes could not reach it", w.locate("n5", "d"), "registry")
	w.now = w.now.Add(avoidTime + time.Minute)
	w.hold("n1", "e")
	w.expect("later", w.locate("n5", "e"), "n1")
	w.expect("removed a moment ago", w.ask("n5", "e", 0, warrenv1.BlobFailure_BLOB_FAILURE_MISSING), "registry")
}

func TestNodeWithWrongContentIsDropped(t *testing.T) {
	w := newWorld(t, 6)
	w.hold("n1", "a")
	w.hold("n1", "b")
	w.expect("start", w.locate("n2", "a"), "n1")
	w.expect("follower", w.locate("n3", "a"), "n2")
	// n3 notices it first. n2 has only passed on what it got.
	w.expect("n3", w.ask("n3", "a", 0, warrenv1.BlobFailure_BLOB_FAILURE_WRONG_CONTENT), "n1")
	w.expect("n2", w.ask("n2", "a", 0, warrenv1.BlobFailure_BLOB_FAILURE_WRONG_CONTENT), "registry")
	w.expect("another blob", w.locate("n4", "b"), "registry")
	w.expect("n2 is still trusted", w.locate("n5", "a"), "n2")
}

// Nodes must not wait for each other if the registry refuses a blob.
func TestNodesAskRegistryThemselvesAfterFailure(t *testing.T) {
	w := newWorld(t, 4)
	w.expect("first", w.locate("n1", "a"), "registry")
	w.expect("second", w.locate("n2", "a"), "n1")
	w.expect("the registry refuses", w.ask("n1", "a", 0, warrenv1.BlobFailure_BLOB_FAILURE_INTERRUPTED), "registry")
	w.end("n1")
	w.expect("its follower", w.ask("n2", "a", 0, warrenv1.BlobFailure_BLOB_FAILURE_MISSING), "registry")
	w.expect("a third node", w.locate("n3", "a"), "registry")
}

// If a node in the middle of the chain is slow, the nodes behind it get another source.
func TestSlowNodeInChainIsReplaced(t *testing.T) {
	w := newWorld(t, 4)
	w.expect("n1", w.locate("n1", "a"), "registry")
	w.expect("n2", w.locate("n2", "a"), "n1")
	w.expect("n3", w.locate("n3", "a"), "n2")
	const mb = 1 << 20
	for second := uint64(1); second < 60; second++ {
		w.now = w.now.Add(time.Second)
		w.progress("n1", "a", second*20*mb) // a registry with 20 MB/s
		w.progress("n2", "a", second*mb)
		if source := w.progress("n3", "a", second*mb); source != "" {
			w.expect("n3", source, "n1")
			return
		}
	}
	t.Error("n3 still follows the slow node")
}

// A chain that is as fast as the registry stays as it is.
func TestSlowRegistryKeepsChain(t *testing.T) {
	w := newWorld(t, 20)
	for i := range 20 {
		w.locate(fmt.Sprint("n", i+1), "a")
	}
	for second := uint64(1); second < 300; second++ {
		w.now = w.now.Add(time.Second)
		for i := range 20 {
			if source := w.progress(fmt.Sprint("n", i+1), "a", second*3e6-uint64(i)*1e5); source != "" {
				t.Fatalf("after %d s, n%d got another source: %s", second, i+1, source)
			}
		}
	}
}

// If nothing arrives from the registry, the other nodes ask it too, one after the other.
func TestSilentRegistryIsAskedAgain(t *testing.T) {
	w := newWorld(t, 4)
	for i := range 4 {
		w.locate(fmt.Sprint("n", i+1), "a")
	}
	var asked []string
	for second := range 10 {
		w.now = w.now.Add(time.Second)
		for i := range 4 {
			if source := w.progress(fmt.Sprint("n", i+1), "a", 0); source != "" {
				asked = append(asked, fmt.Sprintf("%d s: n%d %s", second+1, i+1, source))
			}
		}
	}
	w.expect("silence", strings.Join(asked, ", "), "3 s: n2 registry, 6 s: n3 registry, 9 s: n4 registry")
}

// A node with a slow uplink is compared with the registry, and the faster one stays.
func TestSlowNodeIsComparedWithRegistry(t *testing.T) {
	for _, registryFaster := range []bool{false, true} {
		w := newWorld(t, 2)
		w.hold("n1", "a")
		w.expect("start", w.locate("n2", "a"), "n1")
		source, offset, changes := "n1", uint64(0), 0
		for range 30 {
			w.now = w.now.Add(time.Second)
			rate := uint64(2e6)
			if source == "registry" && registryFaster {
				rate = 9e6
			} else if source == "registry" {
				rate = 1e6
			}
			offset += rate
			if next := w.progress("n2", "a", offset); next != "" {
				source = next
				changes++
			}
		}
		if want := map[bool]string{false: "n1", true: "registry"}[registryFaster]; source != want || changes > 3 {
			t.Errorf("the registry is faster: %t: got %s after %d changes, want %s", registryFaster, source, changes, want)
		}
	}
}

// A node pulls a pushed image before the node that has it has reported it to a new leader.
func TestLaterPullFindsNodeThatReportedImageSince(t *testing.T) {
	w := newWorld(t, 2)
	w.pull["n2"] = &pull{node: "n2", pushed: true, unreached: map[string]bool{}, ready: make(chan struct{}, 1)}
	w.expect("before", w.locate("n2", "layer"), "registry")
	w.end("n2")
	w.hold("n1", "layer")
	w.expect("after", w.locate("n2", "layer"), "n1")
}

func TestNodesWithPushedImageAreTriedAgain(t *testing.T) {
	w := newWorld(t, 2)
	w.hold("n1", "layer")
	w.pull["n2"] = &pull{node: "n2", pushed: true, unreached: map[string]bool{}, ready: make(chan struct{}, 1)}
	w.expect("first", w.locate("n2", "layer"), "n1")
	for range maxAgain {
		w.expect("unreachable", w.ask("n2", "layer", 0, warrenv1.BlobFailure_BLOB_FAILURE_UNREACHABLE), "n1")
	}
	w.expect("still unreachable", w.ask("n2", "layer", 0, warrenv1.BlobFailure_BLOB_FAILURE_UNREACHABLE), "registry")
}
