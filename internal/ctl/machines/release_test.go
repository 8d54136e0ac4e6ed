package machines

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"strings"
	"testing"

	"github.com/ProtonMail/go-crypto/openpgp"
	pgparmor "github.com/ProtonMail/go-crypto/openpgp/armor"
	"github.com/ProtonMail/go-crypto/openpgp/packet"
)

const (
	publishedVersion = "v1.2.0-rc.1"
	publishedDeb     = "warren-agent_1.2.0.rc.1_amd64.deb"
)

// published is a server with a release, whose key this warrenctl contains.
type published struct {
	t     *testing.T
	key   *openpgp.Entity
	files map[string]string
	asked map[string]int
}

func newKey(t *testing.T) *openpgp.Entity {
	key, err := openpgp.NewEntity("test", "", "", &packet.Config{Algorithm: packet.PubKeyAlgoEdDSA})
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func publish(t *testing.T) *published {
	p := &published{t, newKey(t), map[string]string{publishedDeb: "agent"}, map[string]int{}}
	p.sign(p.key, publishedDeb)
	var public strings.Builder
	w, err := pgparmor.Encode(&public, openpgp.PublicKeyType, nil)
	if err := errors.Join(err, p.key.Serialize(w), w.Close()); err != nil {
		t.Fatal(err)
	}
	releaseKey = base64.StdEncoding.EncodeToString([]byte(public.String()))
	t.Cleanup(func() { releaseKey = "" })
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		folder, name := path.Split(r.URL.Path)
		p.asked[name]++
		if content, ok := p.files[name]; ok && folder == "/"+publishedVersion+"/" {
			fmt.Fprint(w, content)
		} else {
			http.NotFound(w, r)
		}
	}))
	t.Cleanup(server.Close)
	t.Setenv(mirrorVariable, server.URL+"/")
	return p
}

// sign writes the checksum of one file, and its signature.
func (p *published) sign(key *openpgp.Entity, file string) {
	p.files["SHA256SUMS"] = fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(p.files[file])), file)
	var signature strings.Builder
	if err := openpgp.ArmoredDetachSign(&signature, key, strings.NewReader(p.files["SHA256SUMS"]), nil); err != nil {
		p.t.Fatal(err)
	}
	p.files["SHA256SUMS.asc"] = signature.String()
}

func (p *published) open() *release {
	packages, err := openRelease(publishedVersion)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { _ = packages.Close() })
	return packages.(*release)
}

func downloadAgent(t *testing.T, r *release) (string, error) {
	debian := &Machine{Facts: Facts{Installer: "apt-get", Arch: "amd64"}}
	name, sum, err := r.find(t.Context(), debian.pattern("warren-agent"))
	if err != nil {
		return "", err
	}
	return r.download(t.Context(), name, sum)
}

func TestReleaseDownloadsEachFileOnce(t *testing.T) {
	p := publish(t)
	r := p.open()
	for range 2 {
		file, err := downloadAgent(t, r)
		if content, _ := os.ReadFile(file); err != nil || string(content) != "agent" {
			t.Fatalf("%s: %q, %v", file, content, err)
		}
	}
	if n := p.asked[publishedDeb]; n != 1 {
		t.Errorf("%d downloads of one file", n)
	}
	if err := r.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(r.dir); !os.IsNotExist(err) {
		t.Errorf("files are left: %v", err)
	}
}

func TestReleaseRefusesChangedFiles(t *testing.T) {
	for _, c := range []struct {
		name, want string
		change     func(*published)
	}{
		{"package", "digest is not the one in SHA256SUMS", func(p *published) { p.files[publishedDeb] = "changed" }},
		{"package and checksum", "no valid signature", func(p *published) {
			signature := p.files["SHA256SUMS.asc"]
			p.files[publishedDeb] = "changed"
			p.sign(p.key, publishedDeb)
			p.files["SHA256SUMS.asc"] = signature
		}},
		{"another key", "no valid signature", func(p *published) { p.sign(newKey(p.t), publishedDeb) }},
		{"empty signature", "no valid signature", func(p *published) { p.files["SHA256SUMS.asc"] = "" }},
		{"no signature", "get the signature", func(p *published) { delete(p.files, "SHA256SUMS.asc") }},
		{"not published", "give another source", func(p *published) { clear(p.files) }},
		{"older release", "has no file warren-agent_*_amd64.deb of version v1.2.0-rc.1", func(p *published) {
			p.files["warren-agent_1.1.0_amd64.deb"] = "older"
			p.sign(p.key, "warren-agent_1.1.0_amd64.deb")
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := publish(t)
			c.change(p)
			r := p.open()
			for range 2 { // for a second machine, too
				if _, err := downloadAgent(t, r); err == nil || !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %v, want %q", err, c.want)
				}
			}
		})
	}
}

func TestReleaseImportsKeyForRPM(t *testing.T) {
	p := publish(t)
	p.sign(p.key, "warren-agent-1.2.0.rc.1-1.x86_64.rpm")
	m := &Machine{Target: "root@m1", Facts: Facts{Installer: "zypper", Arch: "amd64"}, Plan: &Plan{}}
	if _, err := p.open().Offer(t.Context(), m, "warren-agent"); err != nil {
		t.Fatal(err)
	}
	if plan := m.Plan.String(); !strings.Contains(plan, armor) || !strings.Contains(plan, "rpm --import") {
		t.Errorf("the plan does not import the key:\n%s", plan)
	}
}

func TestReleaseNeedsKeyAndPlainURL(t *testing.T) {
	if _, err := openRelease("v1.2.0"); err == nil || !strings.Contains(err.Error(), "use the published warrenctl") {
		t.Errorf("without a key: %v", err)
	}
	publish(t)
	t.Setenv(mirrorVariable, "https://me:secret@mirror.example")
	if _, err := openRelease("v1.2.0"); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("with a password: %v", err)
	}
}

func TestVersionsOfReleases(t *testing.T) {
	for version, want := range map[string]bool{
		"v1.4.2": true, "v1.4.2-rc.1": true,
		"v1.4.2-dev": false, "v1.4.2-dev.20261102103000": false, "1f2e3d4": false, "v1.4.2-dirty": false,
		"v1.4.2-3-g1f2e3d4": false, "v1.4.2-rc.1-3-g1f2e3d4": false, "": false,
	} {
		if got := releaseVersion.MatchString(version); got != want {
			t.Errorf("%q: %v", version, got)
		}
	}
}
