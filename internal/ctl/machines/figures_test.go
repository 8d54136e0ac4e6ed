package machines

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "getting-started", "differ by at most {}", clockLimit)
	manual.Says(t, "requirements", "by at most {}", clockLimit)
	manual.Says(t, "requirements", "Linux {}.{} or newer", oldestKernel[0], oldestKernel[1])
	manual.Says(t, "requirements", "{} or newer", oldestSystemd)
}
