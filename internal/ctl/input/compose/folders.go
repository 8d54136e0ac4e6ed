package compose

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/types"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// pathKey is the key of a mount in which Stack.YAML keeps a relative source, because compose-go makes
// all sources absolute. A deploy of the result then finds the same data as a deploy of the files.
const pathKey = "x-warren-path"

// maxFolders is the limit of StackSpec.folders.
const maxFolders = 1000

// These variables differ between computers, so a source that begins with them means the same as one
// that begins with . or ~.
var (
	beginsWithPWD  = regexp.MustCompile(`^\$(PWD\b|\{PWD[}:?-])`)
	beginsWithHome = regexp.MustCompile(`^\$(HOME\b|\{HOME[}:?-])`)
)

// bindSource adds the source of a bind mount to the folders of the stack, and returns the source for
// the mount. The managers decide where its files are.
func (c *converter) bindSource(at Position, v *types.ServiceVolumeConfig) string {
	local, source := v.Source, v.Source
	if filepath.VolumeName(source) != "" { // the client runs on Windows
		source = filepath.ToSlash(strings.TrimPrefix(source, filepath.VolumeName(source)))
	}
	if !strings.HasPrefix(source, "/") || strings.Contains(source, "{{") || strings.Contains(source, "\n") {
		return v.Source // refused by the managers, different for each task, or no valid FolderSource
	}
	name, _ := v.Extensions[pathKey].(string)
	if name == "" {
		name = c.pathOf(local)
	}
	if !path.IsAbs(name) {
		own := v.Extensions["x-warren"]
		v.Extensions = types.Extensions{pathKey: name}
		if own != nil {
			v.Extensions["x-warren"] = own
		}
	}
	folder := c.stack.Folder(name)
	if folder == nil && len(c.stack.Spec.GetFolders()) == maxFolders {
		const limit = "a deploy is limited to 1,000 sources of bind mounts: mount the folders around them"
		if !slices.ContainsFunc(c.problems, func(p Problem) bool { return p.Text == limit }) {
			c.problem(at, limit)
		}
		c.broken[at] = true // later checks would miss the folder
		return source
	}
	if folder == nil {
		folder = c.lookAt(name, source, local)
		c.stack.Spec.Folders = append(c.stack.Spec.Folders, folder)
		c.stack.local[name] = local
	}
	folder.MustExist = folder.GetMustExist() || v.Bind != nil && !bool(v.Bind.CreateHostPath)
	if path.Clean(source) == folder.GetSource() {
		return source // another spelling, such as /srv/data for /srv/data/, would restart the service
	}
	return folder.GetSource()
}

// lookAt describes what this computer has at the source of a mount.
func (c *converter) lookAt(name, source, local string) *warrenv1.FolderSource {
	folder := &warrenv1.FolderSource{Path: name, Source: path.Clean(source)}
	info, err := os.Stat(local)
	folder.Exists, folder.File = err == nil, err == nil && !info.IsDir()
	if strings.HasPrefix(name, ".") {
		// A broken link or a path that cannot be read is not missing. Reading it refuses the deploy.
		_, err := os.Lstat(local)
		folder.Exists = !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR)
	} else if rel, err := filepath.Rel(c.dir, local); err == nil && filepath.IsLocal(rel) && folder.GetExists() {
		// `docker compose config` writes such paths. An empty folder must not replace their files.
		entries, _ := os.ReadDir(local)
		folder.MustExist = len(entries) > 0
	}
	return folder
}

// pathOf returns the path as it is written in the Compose files, such as ./data, for a source that
// compose-go has made absolute.
func (c *converter) pathOf(source string) string {
	if c.written == nil {
		c.written = map[string]string{}
		for _, f := range c.files {
			for _, name := range f.root.at("services").children() {
				service := f.root.at("services", name)
				for _, e := range append([]*entry{service}, service.at("pre_start").list()...) {
					c.addWritten(e.at("volumes").list())
				}
			}
		}
	}
	if name, ok := c.written[filepath.Clean(source)]; ok {
		return name
	}
	rel, err := filepath.Rel(c.dir, source)
	switch rel = filepath.ToSlash(rel); {
	case err != nil:
		return path.Clean(filepath.ToSlash(source))
	case rel == "." || rel == ".." || strings.HasPrefix(rel, "../"):
		return rel
	}
	return "./" + rel
}

// addWritten records those sources of mounts that are not relative.
func (c *converter) addWritten(mounts []*entry) {
	for _, e := range mounts {
		text, short := e.string()
		if short {
			parsed, _ := format.ParseVolume(text) // reported by validate
			text = parsed.Source
		} else {
			e = e.at("source")
			text, _ = e.string()
		}
		if text == "" {
			continue
		}
		raw := e.node.Value
		if e.node.Alias != nil {
			raw = e.node.Alias.Value
		}
		switch home := c.variables["HOME"]; {
		case beginsWithPWD.MatchString(raw) && c.variables["PWD"] != "":
		case beginsWithHome.MatchString(raw) && len(home) > 1 && strings.HasPrefix(text+"/", home+"/"):
			c.written[filepath.Clean(text)] = "~" + strings.TrimSuffix(path.Clean("/"+text[len(home):]), "/")
		case strings.HasPrefix(text, "~"):
			c.written[filepath.Clean(paths.ExpandUser(text))] = "~" + strings.TrimSuffix(path.Clean("/"+text[1:]), "/")
		case strings.HasPrefix(text, "/"):
			c.written[filepath.Clean(text)] = path.Clean(text)
		}
	}
}

// Folder returns the bind mount source that the Compose files call `name`, such as ./data, or nil.
func (s *Stack) Folder(name string) *warrenv1.FolderSource {
	for _, f := range s.Spec.GetFolders() {
		if f.GetPath() == name {
			return f
		}
	}
	return nil
}

// LocalPath returns the path on this computer for a relative path in the Compose files, such as
// ./data.
func (s *Stack) LocalPath(name string) string {
	if local, ok := s.local[name]; ok {
		return local
	}
	return filepath.Join(s.project.WorkingDir, filepath.FromSlash(name))
}

// Choose applies a value of the flag --folder, which overrules where the managers would take the files
// of a mount from: PATH=send, PATH=node, PATH=/path/on/the/nodes, or only `send` for all relative paths
// that exist, unless their files would replace data.
func (s *Stack) Choose(text string) error {
	const send = warrenv1.FolderKind_FOLDER_KIND_TRAVELS
	if text == "send" {
		for _, f := range s.Spec.GetFolders() {
			if strings.HasPrefix(f.GetPath(), ".") && f.GetExists() && f.GetChoice() == warrenv1.FolderKind_FOLDER_KIND_UNSPECIFIED {
				f.Choice, f.MustExist = send, true
			}
		}
		return nil
	}
	i := max(strings.LastIndex(text, "=/"), 0)
	if i == 0 {
		i = max(strings.LastIndex(text, "="), 0)
	}
	name, where := text[:i], strings.TrimPrefix(text[i:], "=")
	if name == "" || where != "send" && where != "node" && !path.IsAbs(where) {
		return errors.New("write PATH=send, PATH=node or PATH=/path/on/the/nodes, such as ./nginx.conf=send")
	}
	var known []string
	for _, f := range s.Spec.GetFolders() {
		if known = append(known, f.GetPath()); path.Clean(f.GetPath()) != path.Clean(filepath.ToSlash(name)) && f.GetSource() != name {
			continue
		}
		switch {
		case where == "send" && !strings.HasPrefix(f.GetPath(), "."):
			return fmt.Errorf("only relative paths are sent: write %s relative to the Compose file", f.GetPath())
		case where == "send":
			f.Choice, f.MustExist = send, false
			return nil
		case where != "node":
			s.replaceSource(f, path.Clean(where))
		}
		f.Choice = warrenv1.FolderKind_FOLDER_KIND_NODE
		return nil
	}
	return fmt.Errorf("no service mounts %s%s", name, didYouMean(name, known))
}

// Skip makes a deploy treat a relative path as missing on this computer. It returns false, and changes
// nothing, if the user has named this path in --folder.
func (s *Stack) Skip(name string) bool {
	folder := s.Folder(name)
	if folder == nil || folder.GetChoice() == warrenv1.FolderKind_FOLDER_KIND_TRAVELS && !folder.GetMustExist() {
		return false
	}
	folder.Exists = false
	return true
}

// replaceSource gives another source to all mounts of a folder.
func (s *Stack) replaceSource(f *warrenv1.FolderSource, source string) {
	all := slices.Clone(s.Spec.GetServices())
	for _, schedule := range s.Spec.GetSchedules() {
		all = append(all, schedule.GetJob())
	}
	for _, service := range all {
		for _, m := range service.GetTask().GetContainer().GetMounts() {
			if m.GetType() == warrenv1.MountType_MOUNT_TYPE_BIND && path.Clean(m.GetSource()) == f.GetSource() {
				m.Source = source
			}
		}
	}
	f.Source = source
}
