package rolloutpolicy

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "updates", "for {} (`--update-monitor`)", DefaultMonitor)
	manual.Says(t, "updates", "good for {}", DefaultProgressDeadline)
	manual.Says(t, "updates", "another {} (`--update-keep`)", DefaultKeep)
	manual.Says(t, "updates", "there is one step of {} %", DefaultWeight)
}
