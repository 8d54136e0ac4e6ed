package supervisor

import (
	"context"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/agent/workload"
)

const (
	// slowStart is how long a step may take before the status names it.
	slowStart = 3 * time.Second
	// answerTime is how long the runtime may take for a call that needs no work.
	answerTime = 3 * time.Second
	// containerTime is how long the runtime may take to list, create or start containers on a busy machine.
	containerTime = 30 * time.Second
	// unpackTime is how long it may take to unpack a large image that the node has.
	unpackTime = 10 * time.Minute
)

// waitingForRuntime is the status message of a task that waits for containerd.
const waitingForRuntime = "waiting for the container runtime, which is down or slow"

// explainWait calls `progress` if a call of the runtime takes long: with the text `doing` while the
// runtime answers other calls, and with waitingForRuntime if it does not, or after the time `limit`. The
// returned function ends this. It can be called several times.
func (s *Supervisor) explainWait(doing string, limit time.Duration, progress func(string)) (end func()) {
	ctx, cancel := context.WithCancel(s.ctx)
	began, ended := time.Now(), make(chan struct{})
	timer := time.AfterFunc(slowStart, func() {
		defer close(ended)
		for {
			text := doing
			if time.Since(began) >= limit || !s.runtimeAnswers(ctx) {
				text = waitingForRuntime
			}
			if ctx.Err() != nil {
				return
			}
			progress(text)
			pause(ctx, slowStart, nil) // a runtime that hangs sends no event
		}
	})
	return sync.OnceFunc(func() {
		cancel()
		if !timer.Stop() {
			<-ended // so that its text cannot replace a newer one
		}
	})
}

func (s *Supervisor) runtimeAnswers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	return s.Runtime.Ping(ctx) == nil
}

// pull pulls an image unless it is present. Before the first progress of a download, the runtime may ask
// the registry about the tag, or unpack a copy of the image.
func (s *Supervisor) pull(ctx context.Context, image string, progress func(string)) (workload.Image, error) {
	end := s.explainWait("preparing the image", unpackTime, progress)
	defer end()
	return s.Runtime.Pull(ctx, image, func(text string) {
		end()
		progress(text)
	})
}
