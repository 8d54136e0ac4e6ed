package logtail

import (
	"bytes"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestLogKeepsOrderOfBothOutputs(t *testing.T) {
	var both, want bytes.Buffer
	p := newPrinter(streams(&both, &both, false), Look{}, nil)
	for i := range 100 {
		l := line("a", i, strings.Repeat("x", 100+i))
		if i%3 > 0 {
			l.Stream = warrenv1.OutputStream_OUTPUT_STREAM_STDERR
		}
		p.line(l)
		want.WriteString(string(l.GetLine()) + "\n")
	}
	if p.flush(); both.String() != want.String() {
		t.Errorf("the lines are torn or out of order:\n%s", &both)
	}
}
