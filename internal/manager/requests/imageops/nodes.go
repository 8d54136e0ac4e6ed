package imageops

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/dispatch/imagesources"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// holders returns the nodes that can store and send the blobs of a repository, the best one first. All
// blobs of a repository must arrive at the same node, and users often push an image that shares layers
// with the last one. So the first nodes are those that have an image of the repository. The order of the
// others is random, but always the same for one repository.
func (h *Handler) holders(s state.Snapshot, repository string) []*warrenv1.Node {
	images := map[string]bool{}
	for image := range s.ImagesIn(repository) {
		images[image.GetDigest()] = true
	}
	held := map[string]int{}
	if h.Held != nil {
		for node, image := range h.Held() {
			if images[image.GetDigest()] {
				held[node]++
			}
		}
	}
	type candidate struct {
		node  *warrenv1.Node
		score string
	}
	var found []candidate
	for node := range s.Nodes() {
		if requests.NotReady(node) == "" && slices.Contains(node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_IMAGES) {
			score := sha256.Sum256([]byte(repository + " " + node.GetMeta().GetId()))
			found = append(found, candidate{node, string(score[:])})
		}
	}
	slices.SortFunc(found, func(a, b candidate) int {
		return cmp.Or(-cmp.Compare(held[a.node.GetMeta().GetId()], held[b.node.GetMeta().GetId()]), cmp.Compare(a.score, b.score))
	})
	nodes := make([]*warrenv1.Node, 0, len(found))
	for _, c := range found {
		nodes = append(nodes, c.node)
	}
	return nodes
}

// sources returns the nodes that may have a blob of a repository: first those that have reported an image
// with this blob, whatever its name is, and then the nodes to which images of the repository are pushed.
func (h *Handler) sources(s state.Snapshot, repository, blob string) []*warrenv1.Node {
	nodes := h.holders(s, repository)
	if h.Held != nil {
		has := imagesources.Holders(h.Held(), blob)
		slices.SortStableFunc(nodes, func(a, b *warrenv1.Node) int {
			switch first, second := has[a.GetMeta().GetId()], has[b.GetMeta().GetId()]; {
			case first && !second:
				return -1
			case second && !first:
				return 1
			}
			return 0
		})
	}
	return nodes[:min(len(nodes), maxSources)]
}

// maxSources limits how many nodes are asked for a blob.
const maxSources = 8

// freePart is the part of a node's disk that must be free, as a divisor, so that images are pushed to the
// node.
const freePart = 10

// holder returns the node to which the images of a repository are pushed: the best one whose disk is not
// almost full, if there is one.
func (h *Handler) holder(s state.Snapshot, repository string) (*warrenv1.Node, error) {
	if nodes := h.holders(s, repository); len(nodes) > 0 {
		for _, node := range nodes {
			if facts := node.GetFacts(); facts.GetDiskFreeBytes() >= facts.GetDiskBytes()/freePart {
				return node, nil
			}
		}
		return nodes[0], nil
	}
	for node := range s.Nodes() {
		if requests.NotReady(node) == "" {
			return nil, refusal.NotPossible("the agents of all nodes are too old to store images: upgrade them")
		}
	}
	return nil, refusal.Errorf(refusal.Away, "no node is ready to store the image: `warrenctl node ls` shows the nodes")
}

// newUpload returns the id of a new upload to a node. If the digest of the blob is known, the id is always
// the same, so that a later push continues the upload.
func newUpload(node *warrenv1.Node, digest string) string {
	name := strings.ReplaceAll(digest, ":", "-")
	if name == "" {
		name = strings.ToLower(rand.Text())
	}
	return node.GetMeta().GetId() + "." + name
}

// uploadNode returns the node to which an upload goes, and the node's name for the upload. Each stack has
// names of its own: otherwise a stack could complete another one's upload, and then read the blob. The
// stack is empty for users of the whole cluster.
func uploadNode(s state.Snapshot, stack, upload string) (*warrenv1.Node, string, error) {
	id, name, _ := strings.Cut(upload, ".")
	node := s.Node(id)
	if node == nil || name == "" || strings.ContainsAny(name, ".:") {
		return nil, "", refusal.NotFound("the upload %q does not exist: push again", upload)
	}
	if problem := requests.NotReady(node); problem != "" {
		return nil, "", refusal.Errorf(refusal.Away, "%s, which receives the image, cannot be reached now: %s: push again", requests.NodeName(node), problem)
	}
	if stack != "" {
		name = stack + "." + name
	}
	return node, name, nil
}

// open opens a stream to the agent of a node.
func (h *Handler) open(ctx context.Context, node *warrenv1.Node, ask *warrenv1.OpenStream) (*relay.Stream, error) {
	stream, err := h.Exchange.Open(ctx, node.GetMeta().GetId(), ask)
	if err != nil {
		return nil, h.streamError(ctx, node, err)
	}
	return stream, nil
}

func (h *Handler) streamError(ctx context.Context, node *warrenv1.Node, err error) error {
	return requests.StreamError(ctx, h.Store, node.GetMeta().GetId(), err, requests.TransferEnded)
}

// ask sends a request to the agent of a node, and returns the first message of its answer.
func (h *Handler) ask(ctx context.Context, node *warrenv1.Node, ask *warrenv1.OpenStream) (*warrenv1.RelayRequest, error) {
	stream, err := h.open(ctx, node, ask)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	answer, err := stream.Receive(ctx)
	if err != nil {
		return nil, h.streamError(ctx, node, err)
	}
	return answer, nil
}

// firstWith asks the nodes one after the other until one has the blob. It calls `try`, which returns
// errMissing if the node does not have it.
func firstWith(nodes []*warrenv1.Node, try func(*warrenv1.Node) error) error {
	failed := errMissing
	for _, node := range nodes {
		err := try(node)
		if err == nil {
			return nil
		}
		if sent := (sentError{}); errors.As(err, &sent) {
			return sent.error
		}
		if !errors.Is(err, errMissing) {
			failed = err
		}
	}
	return failed
}

var errMissing error = refusal.NotFound("no ready node has this part of the image: push the image again")

// sentError is an error after which no other node can be asked, because the user has received a part of
// the answer.
type sentError struct{ error }
