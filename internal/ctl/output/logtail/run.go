package logtail

import (
	"context"
	"fmt"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/output"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Look is the format of the printed lines.
type Look struct {
	// If Names is set, each line begins with the task's name.
	Names bool
	// If Times is set, each line begins with its time.
	Times bool
	// Form is the format of each line: text, or an object if Form is json or yaml. All objects go
	// to standard output, also those with lines of standard error.
	Form string
	// Combined prints the lines of access logs in the combined log format, and not as JSON.
	Combined bool
	// If Skip is set and returns true for a line, this line is not printed.
	Skip func(*warrenv1.LogLine) bool
}

// Run prints the output that req selects. It returns when the output ends or, if req follows the
// output, when ctx ends. If a followed stream breaks, Run resumes it at the same place, and informs
// the user only if that takes long. If a part of the output is missing at the end, Run returns an error.
func Run(ctx context.Context, c *client.Client, s *output.Streams, req *warrenv1.StreamLogsRequest, look Look) error {
	p := newPrinter(s, look, req.GetSelection())
	defer p.flush()
	return p.result(follow(ctx, c, req, p, NewResumer(s.Now())))
}

// RunUntil is like Run with a request that follows the output. When `ended` is closed, it prints the
// output that exists at that time, and returns. Missing output is no error, because the exit code of
// the command is that of the job.
func RunUntil(ctx context.Context, ended <-chan struct{}, c *client.Client, s *output.Streams, req *warrenv1.StreamLogsRequest, look Look) error {
	p, resumer := newPrinter(s, look, req.GetSelection()), NewResumer(s.Now())
	defer p.flush()
	following, stop := context.WithCancel(ctx)
	defer stop()
	var waiting sync.WaitGroup
	defer waiting.Wait()
	waiting.Go(func() {
		select {
		case <-ended:
			stop()
		case <-following.Done():
		}
	})
	if err := follow(following, c, proto.CloneOf(req), p, resumer); ctx.Err() != nil || following.Err() == nil {
		stop()
		return err
	}
	rest := proto.CloneOf(req)
	rest.Selection = resumer.Again(req.GetSelection())
	rest.Selection.Follow = false
	return follow(ctx, c, rest, p, resumer)
}

// follow prints the output that req selects, as described at Run.
func follow(ctx context.Context, c *client.Client, req *warrenv1.StreamLogsRequest, p *printer, resumer *Resumer) error {
	selection := req.GetSelection()
	var resumption client.Resumption
	for {
		resumption.Open()
		err := receive(ctx, c, req, func(m *warrenv1.StreamLogsResponse) error {
			resumption.Heard()
			return p.message(m, resumer)
		})
		if err == nil || !selection.GetFollow() {
			return err
		}
		err = resumption.Broke(ctx, err, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.notice("no manager can be reached; trying again")
		})
		if err != nil {
			return err
		}
		req.Selection = resumer.Again(selection)
	}
}

// message prints a message of a stream. Several streams can use the same printer.
func (p *printer) message(m *warrenv1.StreamLogsResponse, r *Resumer) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, line := range m.GetLines() {
		if r.Fresh(line) {
			p.line(line)
		}
	}
	p.incomplete = p.incomplete || m.GetIncomplete()
	if notice := m.GetNotice(); notice != "" {
		p.notice(notice)
	}
	if err := p.sync(); err != nil {
		return fmt.Errorf("write output: %w", err)
	}
	return nil
}
