package certificates

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "web", "waits up to {} until the name servers", visibleTimeout)
}
