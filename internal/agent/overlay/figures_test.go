package overlay

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "failures", "cannot reach a manager within {}", managerWait)
}
