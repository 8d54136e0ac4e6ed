package bundle

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "monitoring", "has {} or more characters", longEnough)
}
