package addressing

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "networking", "from {} to {}", firstPort, lastPort)
}
