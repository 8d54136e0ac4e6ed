package volumes

import (
	"path/filepath"
	"testing"

	"github.com/cuemby/warren/test/released"
)

func TestOpenVolumesOfReleasedVersion(t *testing.T) {
	s, err := Open(filepath.Join(released.Fourth.AgentDir(t), "volumes"))
	if err != nil {
		t.Fatal(err)
	}
	found := s.ListNamed()
	if len(found) != 1 || found[0].GetSpec().GetName() != "data" {
		t.Fatalf("got the volumes %v, want the volume data", found)
	}
	if _, err := s.CheckNamed(found[0].GetMeta().GetId()); err != nil {
		t.Error(err)
	}
}
