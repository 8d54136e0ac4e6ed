package audit

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "audit-log", "at most {} per second", maxPerSecond)
}
