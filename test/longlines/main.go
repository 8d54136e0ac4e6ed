// Command longlines fails if a new or changed line of Go code has more than 160 columns. Run it in
// the folder with go.mod.
//
// The file old.txt has a fingerprint of each long line that existed before this rule. A fingerprint
// does not depend on the line's file, on spaces, or on the names of packages, so old lines may move.
// The check needs no history of git.
//
// If a renamed package makes old lines too long, -update accepts all lines that are long now.
package main

import (
	"crypto/sha256"
	"encoding/hex"
	"flag"
	"io/fs"
	"log"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	maxColumns = 160 // a tab counts as one column
	oldPath    = "test/longlines/old.txt"
)

// line is a line that is too long.
type line struct {
	path            string
	number, columns int
	fingerprint     string
}

var (
	generated = regexp.MustCompile(`(?m)^// Code generated .* DO NOT EDIT\.$`)
	// structTag does not count, because Go cannot split it. Tags contain the help texts of flags.
	structTag = regexp.MustCompile(" +`\\w+:\".*\"`")
	// ignored matches spaces, and what stands before a dot, such as the name of a package.
	ignored = regexp.MustCompile(`\s+|\w+\.`)
)

// longLines returns the long lines of all Go files that are not generated.
func longLines(files fs.FS) (long []line, err error) {
	err = fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (entry.Name() == "node_modules" || name == "build" || name != "." && name[0] == '.'):
			return fs.SkipDir
		case entry.IsDir() || path.Ext(name) != ".go":
			return nil
		}
		content, err := fs.ReadFile(files, name)
		if err != nil || generated.Match(content) {
			return err
		}
		for i, text := range strings.Split(string(content), "\n") {
			code := strings.TrimSuffix(text, "\r")
			if len(code) > maxColumns {
				code = structTag.ReplaceAllString(code, "")
			}
			if columns := utf8.RuneCountInString(code); columns > maxColumns {
				sum := sha256.Sum256([]byte(strings.ToLower(ignored.ReplaceAllString(text, ""))))
				long = append(long, line{name, i + 1, columns, hex.EncodeToString(sum[:4])})
			}
		}
		return nil
	})
	return long, err
}

// newLines returns the lines that are not old. Each fingerprint in `old` excuses one line.
func newLines(long []line, old []string) []line {
	left := map[string]int{}
	for _, fingerprint := range old {
		left[fingerprint]++
	}
	return slices.DeleteFunc(long, func(l line) bool {
		left[l.fingerprint]--
		return left[l.fingerprint] >= 0
	})
}

func main() {
	log.SetFlags(0)
	update := flag.Bool("update", false, "accept all lines that are too long now")
	flag.Parse()
	long, err := longLines(os.DirFS("."))
	if err != nil {
		log.Fatal(err)
	}
	if *update {
		var all []string
		for _, l := range long {
			all = append(all, l.fingerprint+"\n")
		}
		slices.Sort(all)
		if err := os.WriteFile(oldPath, []byte(strings.Join(all, "")), 0o644); err != nil {
			log.Fatal(err)
		}
	}
	old, err := os.ReadFile(oldPath)
	if err != nil {
		log.Fatal(err)
	}
	refused := newLines(long, strings.Fields(string(old)))
	for _, l := range refused {
		log.Printf("%s:%d: the line has %d columns, and the limit is %d: split it", l.path, l.number, l.columns, maxColumns)
	}
	if len(refused) > 0 {
		os.Exit(1)
	}
}
