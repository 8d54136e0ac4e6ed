package specs_test

import (
	"slices"
	"testing"

	"github.com/moby/sys/signal"

	"github.com/cuemby/warren/internal/model/specs"
)

// Agents parse signals with the library github.com/moby/sys/signal. Check must accept all signals
// that this library knows.
func TestSpecAcceptsEverySignalThatAgentsKnow(t *testing.T) {
	for name := range signal.SignalMap {
		if got := specs.Check(parse(t, inContainer(`stop_signal: "SIG`+name+`"`))); len(got) > 0 {
			t.Errorf("got %+v", got)
		}
	}
	if slices.Contains(specs.Capabilities, "") || len(specs.Capabilities) != 41 {
		t.Errorf("got %d capabilities", len(specs.Capabilities))
	}
}
