package machines

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/cuemby/warren/internal/ospackages"
	"github.com/cuemby/warren/internal/texts"
)

// folder contains files of packages.
type folder string

// Offer copies the files to the machine.
func (f folder) Offer(ctx context.Context, m *Machine, names ...string) ([]string, error) {
	files, err := f.files(m, names)
	if err != nil {
		return nil, err
	}
	return m.upload(ctx, files)
}

// files returns the paths of the packages' files for a machine.
func (f folder) files(m *Machine, names []string) (files []string, err error) {
	for _, name := range names {
		pattern := m.pattern(name)
		found, err := fs.Glob(os.DirFS(string(f)), pattern)
		if err != nil {
			return nil, err
		}
		if len(found) != 1 {
			return nil, fmt.Errorf("%s: the folder %s must contain exactly one file %s, and has %d: `make packages` builds them", m.Name(), f, pattern, len(found))
		}
		files = append(files, filepath.Join(string(f), found[0]))
	}
	return files, nil
}

// fileVersion finds the version in the name of a package's file.
var fileVersion = regexp.MustCompile(`^[a-z-]+(?:_(.+)_[^_]+\.deb|-([0-9].*)-[^-]+\.rpm)$`)

// Versions returns the versions of the programs that a machine would get from a folder, and an error
// if the folder lacks one of the packages. For other sources, it returns no versions.
func Versions(from Packages, m *Machine, names []string) (versions []string, err error) {
	f, ok := from.(folder)
	if !ok {
		return nil, nil
	}
	files, err := f.files(m, names)
	for _, file := range files {
		if parts := fileVersion.FindStringSubmatch(filepath.Base(file)); parts != nil {
			versions = append(versions, ospackages.ProgramVersion(parts[1]+parts[2]))
		}
	}
	return versions, err
}

func (folder) Close() error { return nil }

// verify compares the packages with the folder's SHA256SUMS, if it has one. Otherwise, a truncated file
// would be noticed in the middle of an upgrade. It returns the packages that SHA256SUMS does not list.
func (f folder) verify() (unlisted []string, err error) {
	content, err := os.ReadFile(filepath.Join(string(f), "SHA256SUMS"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	sums := parseSums(texts.Decode(content))
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, err
	}
	for _, e := range entries { // SHA256SUMS can list more: users copy only the packages that they need
		if !fileVersion.MatchString(e.Name()) || !strings.HasPrefix(e.Name(), "warren") {
			continue
		}
		file := filepath.Join(string(f), e.Name())
		want, listed := sums[publishedName(e.Name())]
		if !listed {
			unlisted = append(unlisted, e.Name())
			continue
		}
		switch got, err := digest(file); {
		case err != nil:
			return nil, err
		case !strings.EqualFold(got, want):
			return nil, fmt.Errorf("%s is damaged or was changed: its SHA-256 digest is not the one in SHA256SUMS", file)
		}
	}
	return unlisted, nil
}

// taggedSum matches a line of `sha256sum --tag`, BSD's sha256 or `openssl sha256`.
var taggedSum = regexp.MustCompile(`^SHA(?:2-)?256 ?\((.+)\) ?= (\S+)$`)

// parseSums returns the digests in the output of sha256sum, by the published names of the files.
func parseSums(text string) map[string]string {
	sums := map[string]string{}
	for line := range strings.Lines(text) {
		line = taggedSum.ReplaceAllString(strings.TrimSpace(line), "$2 $1")
		if sum, name, ok := strings.Cut(line, " "); ok {
			sums[publishedName(path.Base(strings.TrimLeft(name, " *")))] = sum
		}
	}
	return sums
}

// publishedName returns a file's name as in a release, where a dot replaces each tilde.
func publishedName(name string) string { return strings.ReplaceAll(name, "~", ".") }

// digest returns the SHA-256 digest of a file, in hexadecimal.
func digest(file string) (string, error) {
	content, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer content.Close()
	hash := sha256.New()
	_, err = io.Copy(hash, content)
	return hex.EncodeToString(hash.Sum(nil)), err
}

// checkOneVersion returns an error unless the folder contains Warren's packages in exactly one version.
func (f folder) checkOneVersion() error {
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return err
	}
	versions := map[string]bool{}
	for _, e := range entries {
		if parts := fileVersion.FindStringSubmatch(e.Name()); parts != nil && strings.HasPrefix(e.Name(), "warren") {
			versions[publishedName(parts[1]+parts[2])] = true
		}
	}
	if len(versions) != 1 {
		return fmt.Errorf("the folder must contain Warren's packages in exactly one version, and has %d: `make packages` builds them", len(versions))
	}
	return nil
}
