package events

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "what-happened", "the last {} events", capacity)
}
