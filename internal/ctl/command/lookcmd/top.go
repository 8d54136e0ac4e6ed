package lookcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Top is the command `top`.
type Top struct {
	Node     []string      `short:"n" sep:"none" complete:"node" help:"Show only this node (hostname, id or the first characters of an id). Repeatable." placeholder:"NODE"`
	Service  string        `short:"s" complete:"service" help:"Show only tasks of this service and their nodes." placeholder:"SERVICE"`
	Sort     string        `enum:"cpu,memory,network,name" default:"cpu" help:"Sort by cpu, memory, network (largest first) or name (default ${default})." placeholder:"WORD"`
	Interval time.Duration `default:"1s" help:"Time between updates, at least 200ms (default ${default})." placeholder:"DURATION"`
	Once     bool          `help:"Print once and exit. This is the default without a terminal."`
	Since    string        `help:"Show the means and peaks of nodes and services since this time, such as 1h or yesterday." placeholder:"WHEN"`
	Output   string        `short:"o" enum:"table,json,yaml" default:"table" help:"Output format: table, json or yaml. json and yaml are printed once, with an object for each node." placeholder:"FORM"`
	What     string        `arg:"" optional:"" enum:"all,nodes,tasks,node,task," default:"all" help:"Show nodes or tasks. Default: both. A user who is limited to a stack sees only the tasks of that stack."`

	ofStack bool // the managers send the user no load of nodes
}

// Help returns the text below the usage line.
func (Top) Help() string {
	return "CPU is the number of busy CPU cores in the last interval: 0.5 means half a core. Memory excludes cached file pages that the " +
		"kernel can free. For tasks with --network host, no network usage is shown. With --since, the tasks of a service are added up. " +
		"Ctrl-C ends the live view.\n\n" +
		"Examples:\n\n    warrenctl top\n    warrenctl top tasks --service web --sort memory\n    warrenctl top nodes --once"
}

const (
	leastInterval = 200 * time.Millisecond
	mostInterval  = time.Hour
)

// Run runs the command.
func (c *Top) Run(ctx context.Context, s *command.Session) error {
	if c.Interval < leastInterval || c.Interval > mostInterval {
		return failure.Usagef("--interval %v: it must be from %v to %v", c.Interval, leastInterval, mostInterval)
	}
	if c.ofStack = pki.IsStackUser(s.User.Role); c.ofStack && !c.onlyNodes() {
		c.What = "tasks"
	}
	if c.Since != "" {
		return c.past(ctx, s)
	}
	if c.Once || c.Output != "table" || !s.Out.Terminal {
		return c.once(ctx, s)
	}
	return c.live(ctx, s)
}

func (c *Top) request() *warrenv1.WatchUsageRequest {
	return &warrenv1.WatchUsageRequest{
		Nodes: c.Node, Service: c.Service, Interval: durationpb.New(c.Interval),
		MachinesOnly: c.ofStack && c.onlyNodes(), // the managers refuse this, and name the role
	}
}

func (c *Top) onlyNodes() bool { return c.What == "node" || c.What == "nodes" }

// This method prints the usage a single time, after every node has sent its usage or the reason why
// it cannot.
func (c *Top) once(ctx context.Context, s *command.Session) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := s.System.WatchUsage(ctx, c.request())
	if err != nil {
		return err
	}
	defer func() {
		cancel() // the stream does not end by itself
		_ = stream.Close()
	}()
	used, expected := &view.Usage{}, 0
	for first := true; first || used.Heard() < expected; first = false {
		m, err := stream.Receive()
		if errors.Is(err, io.EOF) {
			return errors.New("the manager stopped before all nodes had answered: try again")
		}
		if err != nil {
			return err
		}
		if first {
			expected = int(m.GetNodes())
		}
		if m.GetGone() {
			expected--
		}
		used.Hear(m)
	}
	if c.Output != "table" {
		err = output.ListFlags{Output: c.Output}.List(s.Out, used.Nodes(c.Sort))
	} else {
		for _, part := range c.parts(s.Out, used) {
			if _, err = io.WriteString(s.Out, part); err != nil {
				return err
			}
		}
	}
	if err != nil {
		return err
	}
	return unanswered(s, used.Silent(), expected, len(c.Node) > 0)
}

// unanswered reports the nodes that did not answer, with the reasons. It returns an error if no
// node answered, or if the user named the nodes. Otherwise it only prints warnings.
func unanswered(s *command.Session, said []string, of int, named bool) error {
	if len(said) == 0 {
		return nil
	}
	if named || len(said) >= of {
		return errors.New("no answer from: " + strings.Join(said, "; "))
	}
	for _, one := range said {
		s.Warn("no answer from: " + one)
	}
	return nil
}

// parts returns the requested tables, in the order in which they are shown.
func (c *Top) parts(s output.Stream, used *view.Usage) []string {
	table := func(t *output.Table) string {
		var b strings.Builder
		to := s
		to.Writer = &b
		_ = output.ListFlags{Output: "table"}.List(to, t) // writing to memory cannot fail
		return b.String()
	}
	switch c.What {
	case "node", "nodes":
		return []string{table(used.Nodes(c.Sort))}
	case "task", "tasks":
		return []string{table(used.Tasks(c.Sort))}
	}
	return []string{table(used.Nodes(c.Sort)), "\n", table(used.Tasks(c.Sort))}
}

// live shows the usage and redraws it in place until ctx ends.
func (c *Top) live(ctx context.Context, s *command.Session) error {
	screen := &topScreen{stream: s.Out}
	screen.draw([]string{"Waiting for the nodes to answer…"})
	var resumption client.Resumption
	for {
		resumption.Open()
		err := c.follow(ctx, s, screen, &resumption)
		err = resumption.Broke(ctx, err, func() { s.Warn("no manager can be reached; trying again") })
		switch {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // Ctrl-C is the normal way to end `top`
		case err != nil:
			return err
		}
	}
}

// follow shows the usage that one stream reports.
func (c *Top) follow(ctx context.Context, s *command.Session, screen *topScreen, resumption *client.Resumption) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := s.System.WatchUsage(ctx, c.request())
	if err != nil {
		return err
	}
	messages, ended := make(chan *warrenv1.WatchUsageResponse), make(chan struct{})
	var broke error // read broke only after the channel ended is closed
	go func() {     // returns when the stream ends, which cancel causes
		defer close(ended)
		for m, err := range rpc.Messages(stream) {
			if broke = err; broke != nil {
				return
			}
			select {
			case messages <- m:
			case <-ctx.Done():
			}
		}
	}()
	defer func() {
		cancel()
		<-ended
		_ = stream.Close()
	}()
	// Nodes report at different times. Reports within one interval are drawn together.
	ticker := time.NewTicker(c.Interval)
	defer ticker.Stop()
	used, expected, drawn := &view.Usage{}, -1, false
	for {
		select {
		case m := <-messages:
			resumption.Heard()
			if expected < 0 {
				expected = int(m.GetNodes())
			}
			used.Hear(m)
			if drawn || used.Heard() < expected {
				continue
			}
		case <-ticker.C:
		case <-ended:
			if broke == nil {
				return connect.NewError(connect.CodeUnavailable, "the manager closed the stream")
			}
			return broke
		case <-ctx.Done():
			return ctx.Err()
		}
		if used.Heard() > 0 || expected == 0 {
			drawn = true
			screen.draw(c.frame(s.Out, used))
		}
	}
}

// frame returns the lines to draw: at most as many as fit on the terminal. The last line shows how
// many lines were left out.
func (c *Top) frame(s output.Stream, used *view.Usage) []string {
	var lines []string
	if !c.ofStack {
		lines = []string{s.Paint(output.Faint, used.Summary()), ""}
	}
	for _, part := range c.parts(s, used) {
		lines = append(lines, strings.Split(strings.TrimSuffix(part, "\n"), "\n")...)
	}
	if room := s.Height() - 1; room > 2 && len(lines) > room {
		hidden := len(lines) - room + 1
		lines = append(lines[:room-1], s.Paint(output.Faint, fmt.Sprintf("… %d more", hidden)))
	}
	return lines
}

// topScreen redraws lines in place.
type topScreen struct {
	stream output.Stream
	height int
}

func (s *topScreen) draw(lines []string) {
	var frame strings.Builder
	if s.height > 0 {
		fmt.Fprintf(&frame, "\x1b[%dA", s.height)
	}
	for _, line := range lines {
		// A line longer than the terminal would wrap, and the next frame would begin at the wrong
		// place.
		frame.WriteString(output.Snip(line, s.stream.Width()-1) + "\x1b[K\n")
	}
	frame.WriteString("\x1b[J")
	fmt.Fprint(s.stream, frame.String())
	s.height = len(lines)
}
