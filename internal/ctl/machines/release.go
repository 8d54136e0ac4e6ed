package machines

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/ProtonMail/go-crypto/openpgp"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/texts"
)

// releases is the URL below which each release has a folder with its files, as "make release" creates
// them. The environment variable mirrorVariable replaces it.
const (
	releases       = "https://github.com/cuemby/warren/releases/download"
	mirrorVariable = "WARREN_RELEASES_URL"
)

// releaseKey is the public key that signs releases, in ASCII armor and then in base64. Only
// packaging/release.sh sets it. A key from the server of the packages would prove nothing.
var releaseKey string

const (
	// downloadTimeout limits the download of one file.
	downloadTimeout = 10 * time.Minute
	// maxDownload is larger than any package.
	maxDownload = 1 << 30
)

// releaseVersion matches the versions of releases. A build between two releases has more behind the
// version, such as v1.4.2-dev.20261102103000.
var releaseVersion = regexp.MustCompile(`^v\d+\.\d+\.\d+(-rc[0-9.]*)?$`)

// release downloads the packages of a release to this computer, because the machines may have no
// access to the internet.
type release struct {
	url     string
	version string
	key     string // ASCII-armored
	dir     string
	mu      sync.Mutex        // held during downloads, so that machines share them
	sums    map[string]string // the SHA-256 digests of the files; nil before the first download
}

func openRelease(version string) (Packages, error) {
	const build = "build the packages with `make packages`, and use --packages dist"
	if !releaseVersion.MatchString(version) {
		return nil, failure.Usagef("%s is not the version of a release, so no packages were published for it: %s", version, build)
	}
	key, err := base64.StdEncoding.DecodeString(releaseKey)
	if err != nil || len(key) == 0 {
		return nil, failure.Usagef("this warrenctl is not from a release, so it lacks the key that verifies one: use the published warrenctl, or %s", build)
	}
	address := strings.TrimSuffix(cmp.Or(os.Getenv(mirrorVariable), releases), "/")
	if !plainURL.MatchString(address) {
		return nil, failure.Usagef("%s must be a URL such as https://mirror.example/warren, without a password or a query", mirrorVariable)
	}
	dir, err := os.MkdirTemp("", "warren-packages-")
	return &release{url: address + "/" + version, version: version, key: string(key), dir: dir}, err
}

// plainURL matches URLs that may appear in messages and dry runs.
var plainURL = regexp.MustCompile(`^https?://[^@?#\s]+$`)

func (r *release) Close() error { return os.RemoveAll(r.dir) }

// Offer copies the files to the machine.
func (r *release) Offer(ctx context.Context, m *Machine, names ...string) ([]string, error) {
	var files []string
	for _, name := range names {
		file, sum, err := r.find(ctx, m.pattern(name))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", m.Name(), err)
		}
		if m.Plan != nil { // the files here are temporary, so let the machine download them
			there := uploads + "/" + file
			m.Plan.add("On "+m.Name(), "download packages", fmt.Sprintf("mkdir -p %s\ncurl -fsSL -o %s %s\necho %s | sha256sum --check --quiet",
				uploads, texts.ShellWord(there), texts.ShellWord(r.address(file)), texts.ShellWord(sum+"  "+there)))
			files = append(files, there)
			continue
		}
		m.say("wait for the download of " + file)
		if file, err = r.download(ctx, file, sum); err != nil {
			return nil, fmt.Errorf("%s: %w", m.Name(), err)
		}
		files = append(files, file)
	}
	if m.Installer != "apt-get" { // zypper refuses a file that an unknown key has signed
		commands := "key=$(mktemp)\necho " + texts.ShellWord(strings.TrimSpace(r.key)) + " >$key\nrpm --import $key\nrm $key"
		if err := m.change(ctx, "trust the key of the release", commands); err != nil {
			return nil, err
		}
	}
	if m.Plan != nil {
		return files, nil
	}
	return m.upload(ctx, files)
}

// find returns the name and the digest of the file whose name matches the pattern.
func (r *release) find(ctx context.Context, pattern string) (name, sum string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sums == nil {
		if r.sums, err = r.verifiedSums(ctx); err != nil {
			return "", "", err
		}
	}
	// The signed files of another release must not pass for this one. Names have 1.4.2.rc.1 for
	// v1.4.2-rc.1.
	number := strings.ReplaceAll(strings.TrimPrefix(r.version, "v"), "-", ".")
	for name, sum := range r.sums {
		ofVersion := strings.Contains(name, "_"+number+"_") || strings.Contains(name, "-"+number+"-")
		if ok, err := path.Match(pattern, name); err == nil && ok && ofVersion {
			return name, sum, nil
		}
	}
	return "", "", fmt.Errorf("the release %s has no file %s of version %s", r.url, pattern, r.version)
}

// verifiedSums downloads SHA256SUMS, verifies its signature, and returns the digests by file name.
func (r *release) verifiedSums(ctx context.Context) (map[string]string, error) {
	text, err := get(ctx, r.address("SHA256SUMS"))
	if err != nil {
		return nil, fmt.Errorf("%w: check that version %s was published, or give another source with --packages", err, r.version)
	}
	signature, err := get(ctx, r.address("SHA256SUMS.asc"))
	if err != nil {
		return nil, fmt.Errorf("get the signature of the release: %w", err)
	}
	keys, err := openpgp.ReadArmoredKeyRing(strings.NewReader(r.key))
	if err != nil {
		return nil, fmt.Errorf("read the key in this warrenctl: %w", err)
	}
	if _, err := openpgp.CheckArmoredDetachedSignature(keys, strings.NewReader(text), strings.NewReader(signature), nil); err != nil {
		return nil, fmt.Errorf("%s has no valid signature of the key %X (%w): do not trust these files. If Warren's key was replaced, use a newer warrenctl",
			r.address("SHA256SUMS"), keys[0].PrimaryKey.Fingerprint, err)
	}
	return parseSums(text), nil
}

// address returns the URL of a file.
func (r *release) address(name string) string { return r.url + "/" + name }

// download returns the path of a file on this computer. It downloads the file only for the first
// machine.
func (r *release) download(ctx context.Context, name, sum string) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	file := filepath.Join(r.dir, name)
	if _, err := os.Stat(file); err == nil {
		return file, nil
	}
	content, err := get(ctx, r.address(name))
	if err != nil {
		return "", err
	}
	if got := sha256.Sum256([]byte(content)); hex.EncodeToString(got[:]) != sum {
		return "", fmt.Errorf("%s is damaged or was changed: its SHA-256 digest is not the one in SHA256SUMS", r.address(name))
	}
	return file, os.WriteFile(file, []byte(content), 0o600)
}

// get downloads a file.
func get(ctx context.Context, url string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, downloadTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", url, res.Status)
	}
	var content bytes.Buffer
	if _, err := io.Copy(&content, io.LimitReader(res.Body, maxDownload)); err != nil {
		return "", fmt.Errorf("%s: %w", url, err)
	}
	return content.String(), nil
}
