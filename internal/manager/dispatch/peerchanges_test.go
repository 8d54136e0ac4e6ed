package dispatch

import (
	"slices"
	"testing"
)

func TestEachSessionReadsChangedPeersOnce(t *testing.T) {
	slow := &peerChange{}
	last := slow.append("n3").append("n1").append("n2").append("n3")
	got, fast := slow.later("n1")
	if !slices.Equal(got, []string{"n2", "n3"}) {
		t.Errorf("n1: got %v, want n2 and n3", got)
	}
	if got, _ := fast.later("n1"); len(got) != 0 {
		t.Errorf("n1 without further changes: got %v", got)
	}
	last.append("n4")
	if got, _ := fast.later("n1"); !slices.Equal(got, []string{"n4"}) {
		t.Errorf("n1 after a further change: got %v, want n4", got)
	}
	if got, _ := slow.later("n2"); !slices.Equal(got, []string{"n1", "n3", "n4"}) {
		t.Errorf("n2, which has read nothing yet: got %v, want n1, n3 and n4", got)
	}
}
