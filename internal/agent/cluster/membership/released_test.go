package membership_test

import (
	"crypto/x509"
	"log/slog"
	"testing"

	"github.com/cuemby/warren/internal/agent/cluster/membership"
	"github.com/cuemby/warren/test/released"
)

// TestReadAgentCertificateOfReleasedVersion opens the certificate that an agent of each
// released version has stored.
func TestReadAgentCertificateOfReleasedVersion(t *testing.T) {
	released.ForEach(t, readReleased)
}

func readReleased(t *testing.T, r released.Release) {
	m, err := membership.Open(membership.Options{Dir: r.AgentDir(t), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if m.NodeID() != r.NodeID {
		t.Errorf("got node id %q, want %q", m.NodeID(), r.NodeID)
	}
	mine := m.Holder().Get()
	if _, err := mine.Verify([]*x509.Certificate{mine.Certificate()}, r.Time); err != nil {
		t.Error(err)
	}
}
