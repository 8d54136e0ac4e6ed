package specflags

import (
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCheckCountsEntriesFirst(t *testing.T) {
	spec := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{PreStart: make([]*warrenv1.Step, 33)}}
	if err := check(nil, spec); err == nil || !strings.HasSuffix(err.Error(), "pre-start: must have at most 32 entries, but has 33") {
		t.Errorf("got %v", err)
	}
}
