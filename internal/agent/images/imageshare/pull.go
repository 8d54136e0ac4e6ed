package imageshare

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// answerWait is how long a pull waits for a manager's answer. After that, the registry is asked for
	// everything.
	answerWait = time.Second
	// progressTime is the time between two reports to the manager.
	progressTime = time.Second
)

// ErrLost is the error of a pull if a user has pushed the image to the cluster, and no node has it any
// more.
var ErrLost = errors.New("no node that can be reached has a copy of this image, and it is in no registry: push it again with `warrenctl image push`")

// Pull is the pull of one image. Its methods are safe for concurrent use.
type Pull struct {
	share  *Share
	ctx    context.Context // of the call
	cancel context.CancelFunc

	sending sync.Mutex // held while a message is sent
	pushed  atomic.Bool

	mu        sync.Mutex
	call      Call                                 // nil if no manager answers
	answers   map[string]chan *warrenv1.BlobSource // by digest
	downloads map[string]*download                 // by digest
	described map[string]*described                // by digest
}

// Begin starts the pull of an image with a known digest. Call End after the pull.
func (s *Share) Begin(ctx context.Context, image, digest string) *Pull {
	p := &Pull{share: s, answers: map[string]chan *warrenv1.BlobSource{}, downloads: map[string]*download{}, described: map[string]*described{}}
	p.ctx, p.cancel = context.WithCancel(ctx)
	call, err := s.Managers.LocateImage(p.ctx)
	if err != nil {
		return p
	}
	p.call = call
	if !p.send(&warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Start{Start: &warrenv1.LocateStart{Image: image, Digest: digest}}}) {
		return p
	}
	go p.receive(call)
	go p.report()
	return p
}

// Pushed reports whether a manager has answered that a user has pushed the image to the cluster.
func (p *Pull) Pushed() bool { return p.pushed.Load() }

// End ends the pull. All readers must be closed.
func (p *Pull) End() {
	p.mu.Lock()
	described := p.described
	p.described = nil
	p.mu.Unlock()
	for digest, d := range described {
		p.share.endFlow(digest, d.flow, nil)
	}
	p.cancel()
}

// send sends a message to the manager. It returns false if there is no manager.
func (p *Pull) send(m *warrenv1.LocateImageRequest) bool {
	p.mu.Lock()
	call := p.call
	p.mu.Unlock()
	if call == nil {
		return false
	}
	p.sending.Lock()
	defer p.sending.Unlock()
	if err := call.Send(m); err != nil {
		p.giveUp()
		return false
	}
	return true
}

// giveUp ends the call to the manager. The pull then gets further blobs from the registry. Transfers from
// other nodes continue.
func (p *Pull) giveUp() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.call = nil
	for digest, answer := range p.answers {
		close(answer)
		delete(p.answers, digest)
	}
	p.cancel()
}

// receive passes each answer of the manager to the transfer that waits for it.
func (p *Pull) receive(call Call) {
	defer p.giveUp()
	for {
		m, err := call.Receive()
		if err != nil {
			return
		}
		source := m.GetSource()
		if source.GetPushed() {
			p.pushed.Store(true)
		}
		p.mu.Lock()
		answer, download := p.answers[source.GetDigest()], p.downloads[source.GetDigest()]
		delete(p.answers, source.GetDigest())
		p.mu.Unlock()
		switch {
		case answer != nil:
			answer <- source
		case download != nil:
			download.replace(source)
		}
	}
}

// locate asks the manager for the source of a blob. Without a manager, it returns the registry.
func (p *Pull) locate(ctx context.Context, request *warrenv1.LocateBlob) *warrenv1.BlobSource {
	registry := &warrenv1.BlobSource{Digest: request.GetDigest()}
	answer := make(chan *warrenv1.BlobSource, 1)
	p.mu.Lock()
	if p.call == nil {
		p.mu.Unlock()
		return registry
	}
	p.answers[request.GetDigest()] = answer
	p.mu.Unlock()
	if !p.send(&warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Locate{Locate: request}}) {
		return registry
	}
	timer := time.NewTimer(answerWait)
	defer timer.Stop()
	select {
	case source, answered := <-answer:
		if answered {
			return source
		}
	case <-timer.C:
		p.giveUp()
	case <-ctx.Done():
	}
	return registry
}

// connected reports whether a manager answers.
func (p *Pull) connected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.call != nil
}

// report reports to the manager how much of each blob has arrived, until the pull ends.
func (p *Pull) report() {
	ticker := time.NewTicker(progressTime)
	defer ticker.Stop()
	sent := map[string]int64{}
	for {
		select {
		case <-ticker.C:
		case <-p.ctx.Done():
			return
		}
		progress := &warrenv1.BlobProgress{}
		p.mu.Lock()
		for digest, d := range p.downloads {
			if offset := d.flow.offset(); offset != sent[digest] || d.waits(offset) {
				sent[digest] = offset
				progress.Blobs = append(progress.Blobs, &warrenv1.BlobOffset{Digest: digest, Offset: uint64(offset)})
			}
		}
		p.mu.Unlock()
		if len(progress.GetBlobs()) > 0 {
			p.send(&warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Progress{Progress: progress}})
		}
	}
}

// received reports that this node has a whole blob.
func (p *Pull) received(digest string) {
	p.send(&warrenv1.LocateImageRequest{Message: &warrenv1.LocateImageRequest_Received{Received: &warrenv1.BlobReceived{Digest: digest}}})
}
