package newerimages

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "automatic-updates", "asks the registries every {}", interval)
}
