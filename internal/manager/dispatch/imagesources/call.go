package imagesources

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// pull is one call of an agent.
type pull struct {
	node      string
	pushed    bool // the image is in no registry
	unreached map[string]bool

	mu      sync.Mutex
	answers []*warrenv1.BlobSource
	ready   chan struct{} // readable if there are answers
}

// answer queues an answer. It does not block.
func (p *pull) answer(source *warrenv1.BlobSource) {
	p.mu.Lock()
	p.answers = append(p.answers, source)
	p.mu.Unlock()
	select {
	case p.ready <- struct{}{}:
	default:
	}
}

func (p *pull) take() []*warrenv1.BlobSource {
	p.mu.Lock()
	defer p.mu.Unlock()
	answers := p.answers
	p.answers = nil
	return answers
}

// Stream is the manager's side of a call.
type Stream interface {
	Receive() (*warrenv1.LocateImageRequest, error)
	Send(*warrenv1.LocateImageResponse) error
}

// LocateImage serves a call of an agent. A blocked Receive must return after LocateImage has returned.
func (s *Sources) LocateImage(ctx context.Context, node string, stream Stream) error {
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	start := first.GetStart()
	if start == nil {
		return connect.NewError(connect.CodeInvalidArgument, "the first message must name the image")
	}
	now := s.Store.Snapshot()
	pushed := s.Pushed(now, start.GetDigest()) // any node may keep a copy, or need it for `warrenctl debug`
	if !pushed && !s.Keeps(node, start.GetDigest()) && !needs(now, node, start) && !s.expects(now, node, start) {
		return connect.NewError(connect.CodePermissionDenied, "no task of the node needs this image")
	}
	p := &pull{node: node, pushed: pushed, unreached: map[string]bool{}, ready: make(chan struct{}, 1)}
	defer s.end(p)
	received := make(chan error, 1)
	go func() { // ends when the handler returns, or earlier
		for {
			m, err := stream.Receive()
			if err != nil {
				received <- err
				return
			}
			s.handle(p, m, time.Now())
		}
	}()
	for {
		select {
		case err := <-received:
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-p.ready:
			for _, source := range p.take() {
				if err := stream.Send(&warrenv1.LocateImageResponse{Source: source}); err != nil {
					return err
				}
			}
		}
	}
}

// needs reports whether a task of the node that has not ended uses the image. As long as the digest of
// a revision's image is not known, the name decides.
func needs(s state.Snapshot, node string, image *warrenv1.LocateStart) bool {
	for t := range s.TasksByNode(node) {
		if lifecycle.Ended(t.GetStatus().GetState()) {
			continue
		}
		revision := s.Revision(t.GetServiceId(), t.GetRevision())
		if among(specs.StepImages(revision), image) {
			return true
		}
		if digest := revision.GetImageDigest(); digest != "" {
			if digest == image.GetDigest() {
				return true
			}
			continue
		}
		if specs.SameRepository(revision.GetTask().GetContainer().GetImage(), image.GetImage()) {
			return true
		}
	}
	return false
}

// expects reports whether the node gets the image for a task that is not assigned to it yet.
func (s *Sources) expects(now state.Snapshot, node string, image *warrenv1.LocateStart) bool {
	return s.Expected != nil && among(s.Expected(now, node), image)
}

// among reports whether one of the names refers to the image: by its digest if it has one.
func among(names []string, image *warrenv1.LocateStart) bool {
	return slices.ContainsFunc(names, func(expected string) bool {
		if _, digest, pinned := strings.Cut(expected, "@"); pinned {
			return digest == image.GetDigest()
		}
		return specs.SameRepository(expected, image.GetImage())
	})
}

// handle handles a message of an agent.
func (s *Sources) handle(p *pull, m *warrenv1.LocateImageRequest, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch m := m.GetMessage().(type) {
	case *warrenv1.LocateImageRequest_Locate:
		s.locate(p, m.Locate, at)
	case *warrenv1.LocateImageRequest_Progress:
		now := s.Store.Snapshot()
		for _, received := range m.Progress.GetBlobs() {
			b := s.blobs[received.GetDigest()]
			if b == nil || b.fetches[p.node] == nil || b.fetches[p.node].pull != p {
				continue
			}
			if f := b.fetches[p.node]; s.progress(now, b, f, received.GetOffset(), at) {
				p.answer(sourceOf(now, b, f))
			}
		}
	case *warrenv1.LocateImageRequest_Received:
		if b := s.blobs[m.Received.GetDigest()]; b != nil {
			b.holders[p.node] = true
			if f := b.fetches[p.node]; f != nil && f.pull == p {
				s.release(f)
				delete(b.fetches, p.node)
			}
		}
	}
}

// locate chooses the source of a blob, and answers the agent.
func (s *Sources) locate(p *pull, request *warrenv1.LocateBlob, at time.Time) {
	now := s.Store.Snapshot()
	b := s.blob(request.GetDigest(), request.GetSize(), p.pushed, at)
	b.pulls[p] = struct{}{}
	delete(b.holders, p.node) // the node would not ask
	f := b.fetches[p.node]
	if f == nil || f.pull != p {
		if f != nil { // the node's agent has started again
			s.release(f)
		}
		f = &fetch{pull: p, node: p.node, tried: map[string]bool{}}
		b.fetches[p.node] = f
	}
	f.offset = request.GetOffset()
	if failure := request.GetFailure(); failure != warrenv1.BlobFailure_BLOB_FAILURE_UNSPECIFIED {
		s.noteFailure(b, f, failure, at)
	}
	best, found := s.choose(now, b, f, at)
	if !found {
		best, _ = s.chooseAgain(now, b, f, at)
	}
	s.use(f, best.node, b.size <= smallBytes, at)
	p.answer(sourceOf(now, b, f))
}

func sourceOf(now state.Snapshot, b *blob, f *fetch) *warrenv1.BlobSource {
	source := &warrenv1.BlobSource{Digest: b.digest, Pushed: b.pushed}
	if f.source != "" {
		source.NodeId, source.Address = f.source, address(now, f.source)
	}
	return source
}

// end removes a pull. The nodes that follow its node notice that the transfer has ended, and ask for
// another source.
func (s *Sources) end(p *pull) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, b := range s.blobs {
		if f := b.fetches[p.node]; f != nil && f.pull == p {
			s.release(f)
			delete(b.fetches, p.node)
		}
		if _, asked := b.pulls[p]; asked {
			delete(b.pulls, p)
			b.unused = time.Now()
		}
	}
}
