package logstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxRetries limits the attempts to read the output of a source. The source ends when this number
// of streams in a row has broken without new lines.
const maxRetries = 3

// source is the output of one task, or, for a service on one node, the access log or the output of
// its former tasks. Its own goroutine reads it and passes one chunk at a time to the reader.
type source struct {
	task, node, service string // task is set only for the output of one task
	former              bool   // the output of the service's tasks that do not exist any more
	name, hostname      string
	index               int           // the position in the order in which the sources were added
	delivered           chan struct{} // contains a token when the last chunk was sent
	cancel              context.CancelFunc
	lastTime            time.Time // time of the last line; zero if there was none

	// Only the goroutine of reader.run uses these fields.
	backlog []*warrenv1.LogLine // lines in the merge
	last    bool                // set if backlog contains the last lines of the existing output
	dropped bool
}

// chunk is one message of a source to its reader.
type chunk struct {
	source   *source
	lines    []*warrenv1.LogLine
	caughtUp bool
	notice   string
	gap      gap
	ended    bool   // the source sends nothing more
	parked   bool   // the source sends nothing more until its node has reconnected
	asked    uint64 // if parked is set: the version of the node object before the attempt
}

// gap is the kind of missing output that a notice describes. The user receives one notice for each
// node. The next notice about the same node follows only after lines have arrived from this node.
type gap int

const (
	gapNone gap = iota
	gapUnreachable
)

func newSource(s state.Snapshot, t *warrenv1.Task, index int) *source {
	hostname := s.Hostname(t.GetNodeId())
	if hostname == "" {
		hostname = t.GetNodeId()
	}
	return &source{
		task: t.GetMeta().GetId(), node: t.GetNodeId(), service: t.GetServiceId(),
		name: lifecycle.Name(t, hostname), hostname: hostname, index: index,
		delivered: make(chan struct{}, 1),
	}
}

func newAccessSource(n *warrenv1.Node, service string, index int) *source {
	id := n.GetMeta().GetId()
	return &source{
		node: id, service: service, name: "access log", hostname: cmp.Or(n.GetFacts().GetHostname(), id), index: index,
		delivered: make(chan struct{}, 1),
	}
}

func newKeptSource(n *warrenv1.Node, service *warrenv1.KeptService, index int) *source {
	s := newAccessSource(n, service.GetServiceId(), index)
	s.name, s.former = "former tasks of "+service.GetServiceName(), true
	return s
}

// key identifies a source among the sources of its reader.
func (s *source) key() string {
	if s.former {
		return s.node + "/" + s.service
	}
	return cmp.Or(s.task, s.node)
}

// ask returns the request to the node. It requests the lines that the user has selected, except
// lines that have already arrived.
func (s *source) ask(selection *warrenv1.LogSelection) *warrenv1.OpenStream {
	if !s.lastTime.IsZero() {
		selection = proto.CloneOf(selection)
		selection.Tail = nil
		selection.Since = timestamppb.New(s.lastTime.Add(1))
	}
	purpose := &warrenv1.LogsPurpose{TaskId: s.task, Selection: selection}
	switch {
	case s.former:
		purpose.KeptServiceId = s.service
	case s.task == "":
		purpose.AccessServiceId = s.service
	}
	return &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_Logs{Logs: purpose}}
}

// readSource sends all output of a task to the reader. The last chunk is marked as ended or parked.
func (r *reader) readSource(ctx context.Context, s *source) {
	for breaks := 0; ; {
		// Remember the version of the node's object. The version changes if the node reconnects
		// during the attempt.
		asked := r.store.Snapshot().Node(s.node).GetMeta().GetVersion()
		stream, err := r.open(ctx, s.node, s.ask(r.selection))
		if err != nil {
			r.nodeUnreachable(ctx, s, asked, err)
			return
		}
		got, err := r.readStream(ctx, s, stream)
		stream.Close()
		var refusal *relay.AgentError
		switch {
		case err == nil, ctx.Err() != nil:
			r.deliver(ctx, chunk{source: s, ended: true})
			return
		case errors.As(err, &refusal):
			r.deliver(ctx, chunk{source: s, ended: true, notice: fmt.Sprintf("%s: node %s cannot read its output: %v", s.name, s.hostname, err)})
			return
		}
		if breaks++; got {
			breaks = 1
		}
		if !r.selection.GetFollow() || breaks == maxRetries {
			r.deliver(ctx, chunk{source: s, ended: true, notice: fmt.Sprintf("%s: output from node %s is incomplete: %v", s.name, s.hostname, err)})
			return
		}
	}
}

// nodeUnreachable handles a source whose node cannot be reached. If the user follows the output,
// the source waits for the node. Otherwise, the source ends.
func (r *reader) nodeUnreachable(ctx context.Context, s *source, asked uint64, err error) {
	output := "the output of its tasks"
	if s.task == "" && !s.former {
		output = "its part of the access log"
	}
	c := chunk{source: s, gap: gapUnreachable, asked: asked, notice: fmt.Sprintf(
		"node %s cannot be reached (%v): %s is missing", s.hostname, err, output)}
	if c.parked = r.selection.GetFollow(); c.parked {
		c.notice = fmt.Sprintf("node %s cannot be reached (%v): %s will follow when it is back", s.hostname, err, output)
	}
	c.ended = !c.parked
	r.deliver(ctx, c)
}

// readStream sends the lines of one stream to the reader. It reports whether there were any lines,
// and returns a nil error when all requested lines have arrived.
func (r *reader) readStream(ctx context.Context, s *source, from stream) (got bool, err error) {
	for {
		m, err := from.Receive(ctx)
		if errors.Is(err, io.EOF) {
			return got, nil
		}
		if err != nil {
			return got, err
		}
		batch := m.GetLogs()
		if s.former {
			batch.Lines = slices.DeleteFunc(batch.Lines, func(l *warrenv1.LogLine) bool { return r.reads(l.GetTaskId()) })
		}
		for _, l := range batch.GetLines() {
			l.NodeHostname = s.hostname
			if s.task != "" {
				l.TaskId, l.TaskName = s.task, s.name
			}
			s.lastTime = l.GetTime().AsTime()
			got = true
		}
		if !r.deliver(ctx, chunk{source: s, lines: batch.GetLines(), caughtUp: batch.GetCaughtUp()}) {
			return got, ctx.Err()
		}
		if batch.GetCaughtUp() && !r.selection.GetFollow() {
			return got, nil
		}
	}
}

// reads reports whether the output of a task has a source of its own. This is so for a task that
// was removed just now.
func (r *reader) reads(task string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sources[task] != nil
}

// deliver passes a chunk to the reader and, unless it is the last one, waits until its lines are
// sent. It returns false if the call has ended.
func (r *reader) deliver(ctx context.Context, c chunk) bool {
	select {
	case r.chunks <- c:
	case <-ctx.Done():
		return false
	}
	if c.ended || c.parked {
		return true // this goroutine ends, and the source may already have a new one
	}
	select {
	case <-c.source.delivered:
		return true
	case <-ctx.Done():
		return false
	}
}
