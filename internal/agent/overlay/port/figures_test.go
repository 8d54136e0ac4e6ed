package port

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "networking", "Warren opens the port up to {} after", retryDelay(1000))
}
