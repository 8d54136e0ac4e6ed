package nodefolder

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	rootpath "github.com/containerd/continuity/fs"
	"github.com/coreos/go-systemd/v22/unit"
	"github.com/moby/sys/mountinfo"
)

// Disks says where a machine declares its file systems.
type Disks struct {
	Fstab string
	// Units are the folders with systemd's units, in the order of their precedence.
	Units []string
}

// Machine has the files of this machine. The folders are the load path in systemd.unit(5).
var Machine = Disks{Fstab: "/etc/fstab", Units: []string{
	"/etc/systemd/system.control", "/run/systemd/system.control", "/run/systemd/transient", "/run/systemd/generator.early",
	"/etc/systemd/system", "/etc/systemd/system.attached", "/run/systemd/system", "/run/systemd/system.attached",
	"/run/systemd/generator", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system",
	"/run/systemd/generator.late",
}}

// optionalUnits come with systemd, and are unused on many machines.
var optionalUnits = []string{"tmp.mount", "var-lib-machines.mount"}

// Unmounted returns those of the paths that should be on a file system which is not mounted, each with
// the mount point of this file system. The paths need not exist. Like any access to a path, Unmounted
// starts an automount, and waits for a file server.
func (d Disks) Unmounted(paths ...string) (map[string]string, error) {
	folders := make([][]string, len(paths))
	for i, path := range paths {
		folders[i] = slices.Concat(withParents(Resolve(path)), withParents(filepath.Clean(path)))
		_, _ = os.Stat(path + "/.") // stat starts an automount only for the folders on the way to a file
	}
	mounted, err := mountPoints()
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(d.Fstab)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	missing := map[string]string{} // the declared mount points, by themselves and by their resolved paths
	declare := func(at string) {
		// Do not touch other file systems that are mounted: their file servers may hang.
		if mounted[at] {
			return
		}
		if resolved := Resolve(at); !mounted[resolved] {
			missing[at], missing[resolved] = cmp.Or(missing[at], at), cmp.Or(missing[resolved], at)
		}
	}
	for _, at := range parseFstab(string(text)) {
		declare(at)
	}
	seen := map[string]bool{}
	for _, folder := range slices.Concat(folders...) {
		if !seen[folder] && d.hasUnit(folder) {
			declare(folder)
		}
		seen[folder] = true
	}
	unmounted := map[string]string{}
	for i, path := range paths {
		for _, folder := range folders[i] { // ends with the outermost one, which must be mounted first
			if at := missing[folder]; at != "" {
				unmounted[path] = at
			}
		}
	}
	return unmounted, nil
}

// MountPoint returns the mount point of the file system that contains a path now.
func MountPoint(path string) (string, error) {
	mounted, err := mountPoints()
	for _, folder := range withParents(Resolve(path)) {
		if mounted[folder] {
			return folder, nil
		}
	}
	return "/", err
}

// mountPoints returns the paths at which a file system is mounted. An automount counts only after it
// has mounted its file system.
func mountPoints() (map[string]bool, error) {
	mounts, err := mountinfo.GetMounts(nil)
	if err != nil {
		return nil, fmt.Errorf("list the node's mounts: %w", err)
	}
	mounted := map[string]bool{}
	for _, m := range mounts {
		mounted[m.Mountpoint] = mounted[m.Mountpoint] || m.FSType != "autofs"
	}
	return mounted, nil
}

// Resolve returns a path without symbolic links. Neither the path nor the targets of the links need exist.
func Resolve(path string) string {
	if resolved, err := rootpath.RootPath("/", path); err == nil {
		return resolved
	}
	return filepath.Clean(path)
}

// withParents returns an absolute path and the folders above it, except the root.
func withParents(path string) (all []string) {
	for ; filepath.Dir(path) != path; path = filepath.Dir(path) {
		all = append(all, path)
	}
	return all
}

// hasUnit reports whether systemd has a unit that mounts a folder, even a disabled one. The name of such a
// unit must be the escaped path: systemd.mount(5).
func (d Disks) hasUnit(folder string) bool {
	for _, suffix := range []string{".mount", ".automount"} {
		name := unit.UnitNamePathEscape(folder) + suffix
		for _, dir := range d.Units {
			if strings.Contains(dir, "/lib/") && slices.Contains(optionalUnits, name) {
				continue
			}
			info, err := os.Stat(filepath.Join(dir, name))
			if err != nil {
				continue
			}
			if info.Size() > 0 {
				return true
			}
			break // an empty file, or a link to /dev/null, masks the unit
		}
	}
	return false
}

// octal matches an escaped character in /etc/fstab, such as \040 for a space.
var octal = regexp.MustCompile(`\\[0-3][0-7]{2}`)

// parseFstab returns the mount points in a file with the format of fstab(5), except the root.
func parseFstab(text string) (mountPoints []string) {
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		fields := strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(" \t\r\n", r) })
		if len(fields) < 2 || strings.HasPrefix(fields[0], "#") || len(fields) > 2 && fields[2] == "swap" {
			continue
		}
		at := filepath.Clean(octal.ReplaceAllStringFunc(fields[1], func(escape string) string {
			code, _ := strconv.ParseUint(escape[1:], 8, 8)
			return string([]byte{byte(code)})
		}))
		if filepath.IsAbs(at) && at != "/" {
			mountPoints = append(mountPoints, at)
		}
	}
	return mountPoints
}
