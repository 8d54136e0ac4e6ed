package progress

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "warrenctl", "or for {} if one of its programs", restartedMonitor)
	manual.Says(t, "warrenctl", "| after {} |", openTime)
}
