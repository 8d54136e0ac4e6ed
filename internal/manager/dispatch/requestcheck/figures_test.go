package requestcheck

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "request-check", "At least {} requests from at least {} clients", minFailures, minClients)
	manual.Says(t, "request-check", "{} times as often as the old one, and {} percentage points more",
		minRatio, margin*100)
}
