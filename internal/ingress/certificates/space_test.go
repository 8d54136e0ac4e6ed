package certificates

import (
	"slices"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
)

func TestUnusedCertificatesRemovedIfSpaceRunsOut(t *testing.T) {
	const quarter = specs.MaxSharedFileBytes / 4
	now := time.Now()
	for name, c := range map[string]struct {
		used space
		want []string
	}{
		"enough space":                        {space{10, 3 * quarter}, nil},
		"one is enough":                       {space{10, 3*quarter + 1}, []string{"soon"}},
		"all":                                 {space{10, 4 * quarter}, []string{"soon", "late"}},
		"too many files, which are all small": {space{specs.MaxSharedFiles, 1}, []string{"soon", "late"}},
	} {
		unused := []unusedCertificate{{"late", quarter, now.Add(2 * time.Hour)}, {"soon", quarter + 1, now.Add(time.Hour)}}
		if got := surplus(unused, c.used); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestSecretsOfRoutesNeedNoSpaceForSharedFiles(t *testing.T) {
	c := newContent()
	c.files["secret/users"], c.files[certificateFile("shop.test")] = make([]byte, 100), make([]byte, 10)
	if got := c.space(); got != (space{1, 10}) {
		t.Errorf("got %v", got)
	}
}
