package secretops

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "secrets", "at most {}, a config {}", maxSecretBytes, maxConfigBytes)
}
