package diskspace

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "disk-space", "more than {} full, earlier, until it is {} full", highWater, lowWater)
}
