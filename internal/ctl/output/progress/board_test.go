package progress

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
)

func TestBoardRedrawsLinesOnTerminal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen bytes.Buffer
		b := NewBoard(&output.Streams{Err: output.Stream{Writer: &seen, Terminal: true}, Now: time.Now})
		b.Step("m1", "install warren-agent")
		b.Step("m10", "install warren-agent")
		b.Done("m1", "node")
		time.Sleep(2500 * time.Millisecond)
		synctest.Wait()
		b.Fail("m10")
		b.Close()
		want := "\x1b[2Am1   node\x1b[K\nm10  install warren-agent 2s\x1b[K\n\x1b[J" + "\x1b[2Am1   node\x1b[K\nm10  failed: install warren-agent\x1b[K\n\x1b[J"
		if !bytes.HasSuffix(seen.Bytes(), []byte(want)) {
			t.Errorf("got %q", seen.String())
		}
	})
}

func TestBoardPrintsStepsWithoutTerminal(t *testing.T) {
	var seen bytes.Buffer
	b := NewBoard(&output.Streams{Err: output.Stream{Writer: &seen}, Now: time.Now})
	b.Step("m1", "install warren-agent")
	b.Done("m1", "node")
	b.Fail("m2")
	b.Close()
	if want := "m1: install warren-agent\nm1: node\nm2: failed\n"; seen.String() != want {
		t.Errorf("got %q, want %q", seen.String(), want)
	}
}
