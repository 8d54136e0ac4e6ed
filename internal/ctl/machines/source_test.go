package machines

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ProtonMail/go-crypto/openpgp"
)

func TestSourceRefusesWrongValues(t *testing.T) {
	dir := t.TempDir()
	key, binary := filepath.Join(dir, "key"), filepath.Join(dir, "binary")
	for file, text := range map[string]string{key: armored(t, openpgp.PublicKeyType, newKey(t).Serialize), binary: "\x99\x01"} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		source Source
		want   string // the beginning of the error; empty if there is none
	}{
		{Source{}, ""},
		{Source{Packages: dir}, ""},
		{Source{Packages: "http://packages.example/", PackagesKey: key}, ""},
		{Source{Packages: dir + "/missing"}, "--packages: "},
		{Source{Packages: key}, "--packages: "},
		{Source{Packages: "release"}, "dev is not the version of a release"},
		{Source{Packages: dir, PackagesKey: key}, "--packages-key is for a repository"},
		{Source{Packages: "http://packages.example"}, "the key of the repository http://packages.example cannot be trusted"},
		{Source{Packages: "https://me:secret@packages.example", PackagesKey: key}, "--packages: the URL contains a password"},
		{Source{Packages: "https://me:secret/x@packages.example", PackagesKey: key}, "--packages: the URL contains a password"},
		{Source{Packages: "https://me:12/secret@packages.example", PackagesKey: key}, "--packages: the URL contains a password"},
		{Source{Packages: "https://packages.example?token=secret", PackagesKey: key}, "--packages: the URL contains a password"},
		{Source{Packages: "https://packages.example", PackagesKey: binary}, "the key of the repository is not an OpenPGP key"},
		{Source{Packages: "http://", PackagesKey: key}, "--packages: the URL is incomplete"},
		{Source{Packages: "https://packages.example/\nx", PackagesKey: key}, "--packages: "},
	} {
		packages, err := c.source.Open(t.Context(), "dev")
		if (err == nil) != (c.want == "") || err != nil && (!strings.HasPrefix(err.Error(), c.want) || strings.Contains(err.Error(), "secret")) {
			t.Errorf("%+v: %v", c.source, err)
		}
		if r, ok := packages.(*repository); ok && r.url != "http://packages.example" {
			t.Errorf("%+v: the URL is %s", c.source, r.url)
		}
	}
}

func TestFolderWithoutPackage(t *testing.T) {
	_, err := folder(t.TempDir()).Offer(t.Context(), &Machine{Target: "root@m1", Facts: Facts{Installer: "apt-get", Arch: "arm64"}}, "warren-agent")
	if err == nil || !strings.Contains(err.Error(), "exactly one file warren-agent_*_arm64.deb, and has 0") {
		t.Error(err)
	}
	if got, err := (known{}).Offer(t.Context(), nil, "warren-agent"); err != nil || !slices.Equal(got, []string{"warren-agent"}) {
		t.Error(got, err)
	}
}

func TestErrorsContainWholeLines(t *testing.T) {
	const line = "the public key is not available"
	if got := lastLines(slices.Repeat([]string{line}, 100)); !strings.HasPrefix(got, line) || len(got) > maxComplaint {
		t.Errorf("got %q", got)
	}
}
