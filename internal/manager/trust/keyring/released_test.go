package keyring_test

import (
	"bytes"
	"crypto/x509"
	"testing"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/trust/keyring"
	"github.com/cuemby/warren/test/released"
)

// TestReadManagerKeysOfReleasedVersion opens the keys and the certificate that a manager of
// each released version of Warren has written.
func TestReadManagerKeysOfReleasedVersion(t *testing.T) {
	released.ForEach(t, readReleased)
}

func readReleased(t *testing.T, r released.Release) {
	ring, err := keyring.OpenFolder(r.ManagerDir(t))
	if err != nil {
		t.Fatal(err)
	}
	contents, err := backupfile.Check(bytes.NewReader(r.Backup(t)))
	if err != nil {
		t.Fatal(err)
	}
	want, err := authority.ParseKey(contents.Header.GetClusterKey())
	if err != nil {
		t.Fatal(err)
	}
	if got, ok := ring.ClusterKey(); !ok || !got.Equal(want) {
		t.Error("the cluster's key is not the one in the backup")
	}
	mine := ring.Credentials()
	who, err := mine.Verify([]*x509.Certificate{mine.Certificate()}, r.Time)
	if err != nil || who.Name != r.ManagerID {
		t.Errorf("the certificate is that of %v: %v", who, err)
	}
}
