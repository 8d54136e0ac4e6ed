//go:build unix

package machines

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ProtonMail/go-crypto/openpgp"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRememberedFolder(t *testing.T) {
	const file = "warren-agent_1.0.0_amd64.deb"
	for want, change := range map[string]func(*warrenv1.PackageFolder) error{
		"":                               func(*warrenv1.PackageFolder) error { return nil },
		"this is another computer":       func(f *warrenv1.PackageFolder) error { f.Computer += "2"; return nil },
		"no longer exists":               func(f *warrenv1.PackageFolder) error { return os.RemoveAll(f.GetPath()) },
		"belongs to another account":     func(f *warrenv1.PackageFolder) error { f.Owner++; return nil },
		"can write to the folder":        func(f *warrenv1.PackageFolder) error { return os.Chmod(f.GetPath(), 0o777) },
		"can write to warren-agent_1.0.": func(f *warrenv1.PackageFolder) error { return os.Chmod(filepath.Join(f.GetPath(), file), 0o666) },
	} {
		t.Chdir(t.TempDir())
		if err := os.Mkdir("dist [1]", 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile("dist [1]/"+file, nil, 0o644); err != nil {
			t.Fatal(err)
		}
		source, err := Describe(folder("dist [1]"))
		if err != nil {
			t.Fatal(err)
		}
		if err := change(source.GetFolder()); err != nil {
			t.Fatal(err)
		}
		t.Chdir("/")
		packages, err := Reopen(source, "")
		if want != "" {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got error %v, want %q", err, want)
			}
			continue
		}
		versions, err := Versions(packages, &Machine{Facts: Facts{Installer: "apt-get", Arch: "amd64"}}, []string{"warren-agent"})
		if err != nil || !slices.Equal(versions, []string{"v1.0.0"}) {
			t.Errorf("got versions %q, %v", versions, err)
		}
	}
}

func TestRememberedRepository(t *testing.T) {
	want := repository{url: "https://packages.example", key: armored(t, openpgp.PublicKeyType, newKey(t).Serialize)}
	source, err := Describe(&want)
	if err != nil {
		t.Fatal(err)
	}
	packages, err := Reopen(source, "")
	if got, ok := packages.(*repository); err != nil || !ok || *got != want {
		t.Errorf("got %v, %v", packages, err)
	}
	source.GetRepository().Url += "\ndeb [trusted=yes] https://other.example"
	if _, err := Reopen(source, ""); err == nil {
		t.Error("a URL with a second line was accepted")
	}
	if source, err := Describe(known{}); source != nil || err != nil {
		t.Errorf("the machines' own repositories: %v, %v", source, err)
	}
}

func TestVersionInNameOfFile(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"warren-agent_0.4.0~dev.20261226080000+dirty_arm64.deb", "warren-agent-0.4.0~dev.20261226080000+dirty-1.aarch64.rpm"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for _, installer := range []string{"apt-get", "dnf"} {
		got, err := Versions(folder(dir), &Machine{Facts: Facts{Installer: installer, Arch: "arm64"}}, []string{"warren-agent"})
		if err != nil || !slices.Equal(got, []string{"v0.4.0-dev.20261226080000-dirty"}) {
			t.Errorf("%s: got %q, %v", installer, got, err)
		}
	}
}

func TestPlainTargets(t *testing.T) {
	for target, want := range map[string]bool{
		"m1": true, "root@10.0.0.1": true, "ann@corp.example@m1.example": true, "ssh://root@m1:2222": true, "root@fd00::1": true,
		"": false, "-v": false, "root@-v": false, "m1 m2": false, "$USER@m1": false, "m1;": false, "m1\n": false,
	} {
		if got := IsPlainTarget(target); got != want {
			t.Errorf("%q: %v", target, got)
		}
	}
}
