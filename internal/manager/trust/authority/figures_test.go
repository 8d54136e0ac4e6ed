package authority

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "certificates", "valid for {}", tokenLife)
	manual.Says(t, "theft", "the last {} removed nodes", maxReceived)
}
