//go:build linux

package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tree contains the files of a checkout that git does not ignore, with their contents.
type tree map[string]string

func readTree(ctx context.Context) (tree, error) {
	names, err := git(ctx, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
	files := tree{}
	for name := range strings.SplitSeq(names, "\x00") {
		if content, err := os.ReadFile(name); err == nil { // git also lists deleted files, and links to folders
			files[name] = string(content)
		}
	}
	return files, err
}

// below returns the sorted names of the files that match one of the paths.
func (t tree) below(paths []string) (names []string) {
	for name := range t {
		if matches(paths, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// digest returns a digest of the files that match one of the paths, except those with the suffix.
func (t tree) digest(paths []string, except string) string {
	sum := sha256.New()
	for _, name := range t.below(paths) {
		if except == "" || !strings.HasSuffix(name, except) {
			fmt.Fprintf(sum, "%q %d %s", name, len(t[name]), t[name])
		}
	}
	return fmt.Sprintf("%.8x", sum.Sum(nil))
}

// matches reports whether one of the paths is the file, a folder above it, or a pattern for it.
func matches(paths []string, file string) bool {
	return slices.ContainsFunc(paths, func(p string) bool {
		if strings.Contains(p, "*") {
			matched, _ := path.Match(p, file)
			return matched
		}
		rest, found := strings.CutPrefix(file, p)
		return p == "." || found && (rest == "" || rest[0] == '/')
	})
}

// changedSince returns the files that have changed since HEAD has left the commit, committed or not.
func changedSince(ctx context.Context, commit string) ([]string, error) {
	changed, err := git(ctx, "diff", "-z", "--name-only", "--no-renames", "--merge-base", "--end-of-options", commit, "--")
	if err != nil {
		return nil, fmt.Errorf("find the changes since %q: %w; name a commit with BASE=", commit, err)
	}
	added, err := git(ctx, "ls-files", "-z", "--others", "--exclude-standard")
	return strings.FieldsFunc(changed+added, func(r rune) bool { return r == 0 }), err
}

// readRepairs returns, for each check, the time of the latest commit with the trailer "Repairs: CHECK".
func readRepairs(ctx context.Context) (map[string]time.Time, error) {
	log, err := git(ctx, "log", "--grep=^Repairs: ", "--reverse", "--format=%ct %(trailers:key=Repairs,valueonly,separator=%x20)")
	repairs := map[string]time.Time{}
	for line := range strings.Lines(log) {
		words := strings.Fields(line)
		seconds, _ := strconv.ParseInt(words[0], 10, 64)
		for _, name := range words[1:] {
			repairs[name] = time.Unix(seconds, 0)
		}
	}
	return repairs, err
}

func git(ctx context.Context, args ...string) (string, error) {
	output, err := exec.CommandContext(ctx, "git", args...).Output()
	if exit, failed := errors.AsType[*exec.ExitError](err); failed {
		err = fmt.Errorf("git %s: %s", args[0], strings.TrimSpace(string(exit.Stderr)))
	}
	return string(output), err
}
