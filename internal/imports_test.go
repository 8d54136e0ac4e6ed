// Package internal_test checks rules that the compiler cannot check, such as which packages may
// import each other.
package internal_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/build"
	"io"
	"io/fs"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/loops"
)

const module = "github.com/cuemby/warren/"

// programs are the directories of the programs, which never import each other.
var programs = []string{"internal/manager", "internal/agent", "internal/ctl", "internal/ingress", "internal/mirrordaemon"}

// guarded lists modules that only certain packages may import, except in tests. The key is the
// module, and the value lists these packages. This keeps code that is difficult to get right in one
// place.
var guarded = map[string][]string{
	"github.com/containerd/containerd": {"internal/agent/runtime", "internal/agent/images", "internal/registry/registryhosts", "test/"},
	"github.com/hashicorp/raft":        {"internal/manager/state", "test/bench"},
	"github.com/cilium/statedb":        {"internal/manager/state"},
	"github.com/alecthomas/kong":       {"cmd/warrenctl", "internal/ctl", "packaging/document", "internal/daemon/daemonflags"},
	"github.com/prometheus/":           {"internal/daemon/metrics", "internal/manager/telemetry", "internal/agent/telemetry", "internal/ingress/metrics"},
	"go.opentelemetry.io/":             {"internal/daemon/tracing", "internal/manager/telemetry", "internal/agent/telemetry", "internal/agent/logs", "test/"},
	"golang.zx2c4.com/wireguard":       {"internal/agent/overlay/wireguard", "internal/agent/overlay", "test/"},
	"github.com/google/nftables":       {"internal/agent/overlay/rules/nft", "internal/agent/overlay/rules/iptables", "internal/agent/floating", "test/"},
	"github.com/coreos/go-iptables":    {"internal/agent/overlay/rules/iptables"},
	"github.com/miekg/dns":             {"internal/agent/overlay/names", "test/"},
	"github.com/godbus/dbus":           {"internal/agent/overlay/firewall"},
	"github.com/caddyserver/":          {"internal/ingress/certificates"}, // certmagic
	"github.com/minio/":                {"internal/manager/backup/targets"},
	module + "test/":                   {"test/"}, // no program depends on test code
}

// listedPackage is a package in the output of `go list -json`.
type listedPackage struct {
	ImportPath string
	Imports    []string
}

func packages(t *testing.T) []listedPackage {
	t.Helper()
	readAllFolders(t)
	var stderr bytes.Buffer
	list := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Imports", module+"...")
	list.Stderr = &stderr
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, stderr.Bytes())
	}
	var all []listedPackage
	for decoder := json.NewDecoder(bytes.NewReader(out)); ; {
		var p listedPackage
		err := decoder.Decode(&p)
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
}

// readAllFolders makes Go's cache of results notice each changed file of the module. The cache sees the
// sizes and times in the folders that a test reads, but not what `go list` reads.
func readAllFolders(t *testing.T) {
	t.Helper()
	for _, top := range []string{"../cmd", "../docs", "../internal", "../packaging", "../proto", "../systemd", "../test"} {
		err := filepath.WalkDir(top, func(_ string, entry fs.DirEntry, err error) error {
			if err == nil && slices.Contains([]string{"node_modules", "testdata"}, entry.Name()) {
				return fs.SkipDir
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestProgramsNeverImportEachOther(t *testing.T) {
	for _, p := range packages(t) {
		from := programOf(p.ImportPath)
		if from == "" {
			continue
		}
		for _, imported := range p.Imports {
			if to := programOf(imported); to != "" && to != from {
				t.Errorf("%s imports %s", p.ImportPath, imported)
			}
		}
	}
}

func TestSharedPackagesImportNoProgram(t *testing.T) {
	for _, p := range packages(t) {
		if !strings.HasPrefix(p.ImportPath, module+"internal/") || programOf(p.ImportPath) != "" {
			continue
		}
		for _, imported := range p.Imports {
			if programOf(imported) != "" {
				t.Errorf("%s imports %s", p.ImportPath, imported)
			}
		}
	}
}

func TestGuardedModulesImportedOnlyByAllowedPackages(t *testing.T) {
	for _, p := range packages(t) {
		local := strings.TrimPrefix(p.ImportPath, module)
		for _, imported := range p.Imports {
			for guardedModule, allowed := range guarded {
				if strings.HasPrefix(imported, guardedModule) && !allows(allowed, local) {
					t.Errorf("%s imports %s, which belongs to %s", p.ImportPath, imported, strings.Join(allowed, ", "))
				}
			}
		}
	}
}

// TestOnlyManagerImportsItsAPI keeps the rules of requests out of the transport. Another API needs the
// same rules.
func TestOnlyManagerImportsItsAPI(t *testing.T) {
	const api = module + "internal/manager/api"
	for _, p := range packages(t) {
		if slices.Contains(p.Imports, api) && p.ImportPath != module+"internal/manager" && !strings.HasPrefix(p.ImportPath, api) {
			t.Errorf("%s imports %s", p.ImportPath, api)
		}
	}
}

// Control loops communicate only through the cluster's state, so the package of one loop must not
// import that of another.
func TestControlLoopsNeverImportEachOther(t *testing.T) {
	const folder = "internal/manager/loops"
	isLoop := func(importPath string) bool {
		name, found := folderIn(folder, importPath)
		return found && name != "runner" && name != "looptest"
	}
	found := 0
	for _, p := range packages(t) {
		if !isLoop(p.ImportPath) {
			continue
		}
		found++
		if i := slices.IndexFunc(p.Imports, isLoop); i >= 0 {
			t.Errorf("%s imports %s", p.ImportPath, p.Imports[i])
		}
	}
	if want := len(loops.New(loops.Dependencies{})); found != want {
		t.Errorf("%s has %d packages of control loops, want %d", folder, found, want)
	}
}

// Users run warrenctl also on Windows, where the package unix is empty.
func TestWarrenctlOnWindowsImportsNoUnixPackage(t *testing.T) {
	windows := build.Default
	windows.GOOS = "windows"
	seen := map[string]bool{}
	for left := []string{module + "cmd/warrenctl"}; len(left) > 0; {
		from := left[0]
		left = left[1:]
		local, ours := strings.CutPrefix(from, module)
		if !ours || seen[from] {
			continue
		}
		seen[from] = true
		p, err := windows.ImportDir(filepath.Join("..", local), 0)
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(p.Imports, "golang.org/x/sys/unix") {
			t.Errorf("%s imports golang.org/x/sys/unix: move the code that needs it to a file with the build tag unix", from)
		}
		left = append(left, p.Imports...)
	}
}

func programOf(importPath string) string {
	local := strings.TrimPrefix(importPath, module)
	for _, p := range programs {
		if local == p || strings.HasPrefix(local, p+"/") {
			return p
		}
	}
	return ""
}

// allows reports whether the list contains the package `local` or a directory above it.
func allows(allowed []string, local string) bool {
	for _, a := range allowed {
		if local == a || strings.HasPrefix(local, strings.TrimSuffix(a, "/")+"/") {
			return true
		}
	}
	return false
}
