package clusterspec

import (
	"testing"

	"github.com/cuemby/warren/test/manual"
)

func TestDocumentationFigures(t *testing.T) {
	manual.Says(t, "failures", "stay for `--restart-grace` ({})", defaultRestartGrace)
	manual.Says(t, "failures", "{} after the last heartbeat", DefaultNodeGrace)
	manual.Says(t, "certificates", "valid for {}", defaultCertificateLife)
}
