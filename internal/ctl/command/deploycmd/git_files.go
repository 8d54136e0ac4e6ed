package deploycmd

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/ctl/input/compose"
)

// This file explains why a commit's deploy lacks a file that the repository may have.

const notFetched = "leads out of the fetched folders: move it, or name all needed folders, each with its own --path"

// unavailable implements compose.Options.Unavailable.
func (d *commitDeploy) unavailable(path string) (why string, meant bool) {
	target := followLinks(path, maxLinks)
	for name, why := range d.lacking {
		if isInside(target, filepath.Join(d.top, name)) {
			return why, true
		}
	}
	if !d.isFetched(target) {
		return notFetched, target != path
	}
	if plain, is := strings.CutSuffix(path, ".age"); is {
		if _, err := os.Stat(plain); err == nil {
			return "is decrypted before the deploy: write its name without .age", true
		}
	}
	return "", false
}

// maxLinks is the largest number of symbolic links that Linux follows in one path.
const maxLinks = 40

// followLinks is like filepath.EvalSymlinks, but also works if the target does not exist.
func followLinks(path string, limit int) string {
	parts, resolved := strings.Split(path, "/"), "/"
	for i, part := range parts {
		next := filepath.Join(resolved, part)
		target, err := os.Readlink(next)
		if err != nil || limit == 0 {
			resolved = next
			continue
		}
		if !filepath.IsAbs(target) {
			target = resolved + "/" + target
		}
		return followLinks(target+"/"+strings.Join(parts[i+1:], "/"), limit-1)
	}
	return resolved
}

func (d *commitDeploy) isFetched(local string) bool {
	return slices.ContainsFunc(d.Source.GetPaths(), func(path string) bool { return isInside(local, filepath.Join(d.top, path)) })
}

// checkFiles refuses a stack that mounts files which were not fetched. Otherwise its tasks would mount
// empty folders.
func (d *commitDeploy) checkFiles(stack *compose.Stack) error {
	lacking := slices.Sorted(maps.Keys(d.lacking))
	for _, folder := range stack.Spec.GetFolders() {
		if !strings.HasPrefix(folder.GetPath(), ".") {
			continue // a path of the nodes
		}
		local := followLinks(stack.LocalPath(folder.GetPath()), maxLinks)
		if !d.isFetched(local) {
			return fmt.Errorf("the mount %s %s", folder.GetPath(), notFetched)
		}
		for _, name := range lacking {
			if path := filepath.Join(d.top, name); isInside(path, local) || isInside(local, path) {
				return fmt.Errorf("%s %s", name, d.lacking[name])
			}
		}
	}
	return nil
}

func isInside(path, folder string) bool { return strings.HasPrefix(path+"/", folder+"/") }
