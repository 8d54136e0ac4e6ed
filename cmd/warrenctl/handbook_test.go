package main

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"
	"github.com/google/shlex"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// handbook returns README.md, the pages below docs/ and further pages by path. It leaves out
// docs/reference.
func handbook(t *testing.T, further ...string) map[string]string {
	t.Helper()
	pages := map[string]string{}
	read := func(path string) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		pages[path] = string(text)
	}
	for _, path := range append(further, "../../README.md") {
		read(path)
	}
	err := filepath.WalkDir("../../docs", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && entry.Name() == "reference":
			return filepath.SkipDir
		case filepath.Ext(path) == ".md":
			read(path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return pages
}

// references returns the paths of the pages in docs/reference.
func references(t *testing.T) []string {
	t.Helper()
	paths, err := filepath.Glob("../../docs/reference/*.md")
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

// writtenPages returns the paths of the pages for users that handbook leaves out, except the two that
// show the syntax of commands and calls.
func writtenPages(t *testing.T) []string {
	t.Helper()
	paths := slices.DeleteFunc(references(t), func(path string) bool {
		return filepath.Base(path) == "cli.md" || filepath.Base(path) == "api.md"
	})
	examples, err := filepath.Glob("../../examples/*/README.md")
	if err != nil {
		t.Fatal(err)
	}
	return append(append(paths, examples...), "../../examples/README.md", "../../CHANGELOG.md", "../../SECURITY.md")
}

// shown is a command that a documentation page shows. Users paste commands from a block of code, so
// such a command must have all its arguments. The field `complete` is set for these commands. A
// command within a sentence may lack arguments.
type shown struct {
	where    string
	text     string
	complete bool
}

var (
	inline   = regexp.MustCompile("`(warrenctl [^`]+)`")
	prompt   = regexp.MustCompile(`^(\$ |sudo )+`)
	operator = regexp.MustCompile(`^([|<>&;]+|\d?>.*|\|\||&&)$`)
)

// commands returns the warrenctl commands that a documentation page shows.
func commands(path, page string) (all []shown) {
	fenced, before := false, ""
	for n, line := range strings.Split(page, "\n") {
		where := fmt.Sprintf("%s:%d", path, n+1)
		trimmed := strings.TrimSpace(line)
		if strings.HasPrefix(trimmed, "```") {
			fenced = !fenced
			continue
		}
		if !fenced && !strings.HasPrefix(line, "    ") {
			for _, found := range inline.FindAllStringSubmatch(line, -1) {
				all = append(all, shown{where: where, text: found[1]})
			}
			continue
		}
		if trimmed = before + trimmed; strings.HasSuffix(trimmed, `\`) {
			before = strings.TrimSuffix(trimmed, `\`)
			continue
		}
		before = ""
		if trimmed = prompt.ReplaceAllString(trimmed, ""); strings.HasPrefix(trimmed, "warrenctl ") {
			all = append(all, shown{where, trimmed, true})
		}
	}
	return all
}

// arguments returns the words of a command line after the program's name. It stops at the first
// word that belongs to the shell: a comment, a pipe or another command.
func arguments(text string) ([]string, error) {
	words, err := shlex.Split(text)
	if err != nil {
		return nil, err
	}
	if end := slices.IndexFunc(words, operator.MatchString); end >= 0 {
		words = words[:end]
	}
	words[len(words)-1] = strings.TrimSuffix(words[len(words)-1], ";")
	return words[1:], nil
}

// check returns an error if the command does not exist, or if its flags are wrong.
func (c shown) check(parser *kong.Kong) error {
	args, err := arguments(c.text)
	if err != nil {
		return err
	}
	if !c.complete {
		return spelled(parser.Model.Node, args)
	}
	resetFlags(parser.Model.Node)
	_, err = parser.Parse(args)
	// The file in this command exists only on the machine of the page's reader.
	if err != nil && (strings.Contains(err.Error(), "no such file") || strings.Contains(err.Error(), "permission denied")) {
		return nil
	}
	return err
}

func TestDocumentationCommandsAreValid(t *testing.T) {
	parser, found := commandLine(t), 0
	for path, page := range handbook(t, writtenPages(t)...) {
		for _, command := range commands(path, page) {
			found++
			if err := command.check(parser); err != nil {
				t.Errorf("%s: %s: %v", command.where, command.text, err)
			}
		}
	}
	if found < 150 {
		t.Errorf("found only %d commands", found)
	}
}

// resetFlags marks all flags as not given. Otherwise, the parser would remember the flags of the
// previous command line.
func resetFlags(node *kong.Node) {
	for _, f := range node.Flags {
		f.Set = false
	}
	for _, c := range node.Children {
		resetFlags(c)
	}
}

// spelled checks the words of a command within a sentence. It returns an error if the command or a
// flag does not exist. Arguments may be missing.
func spelled(node *kong.Node, words []string) error {
	path := []*kong.Node{node}
	for _, word := range words {
		if strings.Contains(word, "…") && !strings.HasPrefix(word, "-") { // stands for any command or argument
			return nil
		}
		if strings.Contains(word, "…") {
			continue
		}
		if name, ok := strings.CutPrefix(word, "--"); ok {
			name, _, _ = strings.Cut(name, "=")
			if name != "help" && !slices.ContainsFunc(path, func(n *kong.Node) bool { return hasFlag(n, name) || n.DefaultCmd != nil && hasFlag(n.DefaultCmd, name) }) {
				return fmt.Errorf("there is no flag --%s", name)
			}
			continue
		}
		last := path[len(path)-1]
		if next := child(last, word); next != nil {
			path = append(path, next)
		} else if len(last.Children) > 0 && last.DefaultCmd == nil && !strings.ContainsAny(word, "-<…") {
			return fmt.Errorf("%s has no command %q", last.Name, word)
		}
	}
	return nil
}

func hasFlag(node *kong.Node, name string) bool {
	return slices.ContainsFunc(node.Flags, func(f *kong.Flag) bool { return f.Name == name || slices.Contains(f.Aliases, name) })
}

func child(node *kong.Node, word string) *kong.Node {
	for _, c := range node.Children {
		if c.Name == word || slices.Contains(c.Aliases, word) {
			return c
		}
	}
	return nil
}

var (
	pageLink   = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading    = regexp.MustCompile(`(?m)^#+ (.+)$`)
	noAnchor   = regexp.MustCompile(`[^\p{L}\p{N} _-]`)
	headedLink = regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)`)
)

func TestDocumentationLinksAreValid(t *testing.T) {
	pages := handbook(t, append(writtenPages(t), "../../ARCHITECTURE.md", "../../CONTRIBUTING.md")...)
	anchors := map[string]map[string]bool{}
	for path, page := range pages {
		for _, found := range pageLink.FindAllStringSubmatch(page, -1) {
			if strings.Contains(found[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(found[1], "#")
			to := path
			if file != "" {
				to = filepath.Join(filepath.Dir(path), file)
			}
			if anchors[to] == nil {
				anchors[to] = anchorsOf(to)
			}
			switch {
			case anchors[to] == nil:
				t.Errorf("%s: there is no %s", path, found[1])
			case anchor != "" && !anchors[to][anchor]:
				t.Errorf("%s: there is no heading %s", path, found[1])
			}
		}
	}
}

// anchorsOf returns the anchors of a page's headings, as GitHub writes them, or nil if there is no
// such page.
func anchorsOf(path string) map[string]bool {
	text, err := os.ReadFile(path)
	if err != nil {
		if _, err := os.Stat(path); err != nil {
			return nil
		}
	}
	anchors := map[string]bool{}
	for _, found := range heading.FindAllStringSubmatch(string(text), -1) {
		words := strings.ToLower(headedLink.ReplaceAllString(found[1], "$1"))
		anchors[strings.ReplaceAll(noAnchor.ReplaceAllString(words, ""), " ", "-")] = true
	}
	return anchors
}

// TestReadmeFiguresComeFromSpeedPage checks that the README only repeats measured figures.
func TestReadmeFiguresComeFromSpeedPage(t *testing.T) {
	pages := handbook(t)
	table := regexp.MustCompile(`\n## Speed\n\n((?:\|.*\n)+)`).FindStringSubmatch(pages["../../README.md"])
	if table == nil || !strings.Contains(pages["../../docs/design/speed.md"], table[1]) {
		t.Error("the table below Speed in README.md must be a copy of the one in docs/design/speed.md")
	}
}

func TestIndexLinksEveryPage(t *testing.T) {
	pages := handbook(t, references(t)...)
	for path := range pages {
		link, inManual := strings.CutPrefix(path, "../../docs/")
		index := "../../docs/README.md"
		if name, design := strings.CutPrefix(link, "design/"); design {
			index, link = "../../docs/design/README.md", name
		}
		if inManual && path != index && !strings.Contains(pages[index], "]("+link+")") {
			t.Errorf("%s has no link to %s", index, link)
		}
	}
}

func TestDocumentationListsAllEventTypes(t *testing.T) {
	row := regexp.MustCompile("(?m)^\\| `type` \\|.*: (.*) \\|$").FindStringSubmatch(handbook(t)["../../docs/what-happened.md"])
	if row == nil {
		t.Fatal("docs/what-happened.md has no row for the filter type")
	}
	listed := regexp.MustCompile(", | or ").Split(row[1], -1)
	for number, name := range warrenv1.EventObject_name {
		if word := strings.ToLower(strings.TrimPrefix(name, "EVENT_OBJECT_")); number != 0 && !slices.Contains(listed, word) {
			t.Errorf("docs/what-happened.md lacks the event type %s", word)
		}
	}
}

// commitID matches an abbreviated or whole id of a commit as a word of its own. Digests of images
// and parts of IPv6 addresses follow a colon, and do not match.
var commitID = regexp.MustCompile("(?:^|[\\s(`])([0-9a-f]{7,40})(?:$|[\\s).,;`])")

// namedCommits returns the ids of commits in a text. Words and numbers are not ids: an id has both
// digits and letters.
func namedCommits(text string) (ids []string) {
	for _, found := range commitID.FindAllStringSubmatch(text, -1) {
		if strings.ContainsAny(found[1], "0123456789") && strings.ContainsAny(found[1], "abcdef") {
			ids = append(ids, found[1])
		}
	}
	return ids
}

// TestDocumentationNamesNoCommit checks the pages for users, who know versions only by number.
func TestDocumentationNamesNoCommit(t *testing.T) {
	const example = "Agents of 80cac161 (or `9caa48d`) run nginx@sha256:3e816162f46f with 1073741824 bytes, defaced."
	if ids := namedCommits(example); !slices.Equal(ids, []string{"80cac161", "9caa48d"}) {
		t.Fatalf("found %q in the example", ids)
	}
	for path, page := range handbook(t, append(references(t), "../../CHANGELOG.md", "../../SECURITY.md")...) {
		if ids := namedCommits(page); len(ids) > 0 && !strings.Contains(path, "/design/") {
			t.Errorf("%s names the commits %q: write the number of the version", path, ids)
		}
	}
}
