package logtail

import (
	"bufio"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/logfilter"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// timeFormat always has nine decimals, so that lines align and can be sorted.
const timeFormat = "2006-01-02T15:04:05.000000000Z07:00"

// printer writes lines to the two outputs.
type printer struct {
	mu       sync.Mutex // several streams can use the printer
	look     Look
	filter   *logfilter.Filter // older agents send all lines
	out, err sink
	streams  *output.Streams
	width    int // of the longest name so far
	pieces   map[source]*warrenv1.LogLine
	failed   error // the first error of writing objects
	// incomplete is set if the managers could not send all selected output.
	incomplete bool
}

type sink struct {
	output.Stream
	buffer *bufio.Writer
}

// source identifies the output stream of a task. If a line arrives in pieces, all pieces have the
// same source.
type source struct {
	origin
	stream warrenv1.OutputStream
}

func newPrinter(s *output.Streams, look Look, selection *warrenv1.LogSelection) *printer {
	filter, _ := logfilter.New(selection) // with a wrong pattern, the managers refuse the request
	return &printer{
		look:    look,
		filter:  filter,
		streams: s,
		out:     sink{s.Out, bufio.NewWriter(s.Out)},
		err:     sink{s.Err, bufio.NewWriter(s.Err)},
		pieces:  map[source]*warrenv1.LogLine{},
	}
}

// line prints a line. If the line is incomplete, it is kept until the rest arrives.
func (p *printer) line(l *warrenv1.LogLine) {
	if p.look.Skip != nil && p.look.Skip(l) {
		return
	}
	from := source{originOf(l), l.GetStream()}
	if begun := p.pieces[from]; begun != nil {
		// The line keeps the time of its first piece.
		begun.Line = append(begun.Line, l.GetLine()...)
		begun.Partial = l.GetPartial()
		l = begun
	}
	if l.GetPartial() && len(l.GetLine()) < logfilter.LongestLine {
		p.pieces[from] = l
		return
	}
	delete(p.pieces, from)
	p.write(l)
}

// flush prints the lines whose rest has not arrived.
func (p *printer) flush() {
	for from, l := range p.pieces {
		p.write(l)
		delete(p.pieces, from)
	}
	_ = p.sync() // the next write returns the same error
}

func (p *printer) write(l *warrenv1.LogLine) {
	if !p.filter.Match(l.GetLine()) {
		return
	}
	if p.look.Combined {
		l.Line = combined(l.GetLine())
	}
	if p.look.Form != "" {
		to := p.out.Stream
		to.Writer = p.out.buffer
		p.failed = errors.Join(p.failed, output.RecordOf(to, p.look.Form, recordOf(l)))
		return
	}
	to, other := p.out, p.err
	if l.GetStream() == warrenv1.OutputStream_OUTPUT_STREAM_STDERR {
		to, other = other, to
	}
	_ = other.buffer.Flush() // both outputs often lead to one terminal or file, where the order must stay
	// Write errors can be ignored here: a bufio.Writer keeps its first error and returns it from
	// Flush.
	if p.look.Times {
		to.buffer.WriteString(l.GetTime().AsTime().In(p.location()).Format(timeFormat) + " ")
	}
	if p.look.Names {
		name := l.GetTaskName()
		if l.GetNodeHostname() != "" {
			name += "@" + l.GetNodeHostname()
		}
		name = output.OneLine(name)
		p.width = max(p.width, len(name))
		pad := strings.Repeat(" ", p.width-len(name))
		to.buffer.WriteString(to.Paint(output.Distinct(l.GetTaskId()), name+pad+" |") + " ")
	}
	if to.Terminal {
		to.buffer.WriteString(texts.Clean(string(l.GetLine()), to.Colour))
	} else {
		to.buffer.Write(l.GetLine())
	}
	to.buffer.WriteByte('\n')
}

func (p *printer) location() *time.Location { return p.streams.Now().Location() }

// notice prints a message about the output for the user.
func (p *printer) notice(text string) {
	_ = p.sync()
	p.err.Printf("%s", p.err.Paint(output.Warning, "warrenctl: "+output.OneLine(text)))
}

// result returns the error of a command whose streams have ended with err.
func (p *printer) result(err error) error {
	if err == nil && p.incomplete {
		return errors.New("the logs are incomplete: see the cause above, and try again when it is repaired")
	}
	return err
}

// sync writes all buffered output.
func (p *printer) sync() error {
	return errors.Join(p.failed, p.out.buffer.Flush(), p.err.buffer.Flush())
}
