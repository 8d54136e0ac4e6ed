package composefile

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"strings"

	"github.com/docker/go-units"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Diff returns the lines in which the Compose files of two specs differ. Each line begins with "+ " or "- ".
// The keys above a changed line begin with two spaces. Sent files appear with their size and version, but
// without a checksum, which would confirm a guess of their content.
func Diff(stack string, before, after *warrenv1.StackSpec) (changed []string, err error) {
	old, oldErr := linesOf(stack, before)
	next, nextErr := linesOf(stack, after)
	if err := errors.Join(oldErr, nextErr); err != nil {
		return nil, err
	}
	// Each line has a nearly unique path, so one pass is enough. The usual algorithms need quadratic memory.
	inOld, inNext, shown := count(old), count(next), map[uint64]bool{}
	var show func(sign string, l *diffLine)
	show = func(sign string, l *diffLine) {
		if l.parent != nil && !shown[l.parent.path] {
			show("  ", l.parent)
		}
		changed, shown[l.path] = append(changed, sign+texts.ShortDigests(l.text)), true
	}
	for len(old)+len(next) > 0 {
		same := len(old) > 0 && len(next) > 0 && old[0].path == next[0].path
		added := len(old) == 0 || len(next) > 0 && inNext[old[0].path] > 0 && inOld[next[0].path] == 0
		switch {
		case same:
			delete(shown, old[0].path) // the items of a list can begin with the same line
		case added:
			show("+ ", next[0])
		default:
			show("- ", old[0])
		}
		if same || added {
			inNext[next[0].path]--
			next = next[1:]
		}
		if same || !added {
			inOld[old[0].path]--
			old = old[1:]
		}
	}
	return changed, nil
}

type diffLine struct {
	text   string
	depth  int
	parent *diffLine
	path   uint64 // a hash of the text and of all parents
}

var pathSeed = maphash.MakeSeed()

func linesOf(stack string, spec *warrenv1.StackSpec) (lines []*diffLine, err error) {
	file, err := Export(stack, cmp.Or(spec, &warrenv1.StackSpec{}))
	all := append(strings.Split(strings.Replace(string(file), "services: {}", "services:", 1), "\n"), "x-files:")
	for _, s := range spec.GetSecrets() {
		if s.GetSpec().GetKind() == specs.FilesKind {
			all = append(all, "  "+SentFiles(s))
		}
	}
	var last *diffLine
	for _, text := range all {
		l := &diffLine{text: text, depth: len(text) - len(strings.TrimLeft(text, " ")), parent: last, path: maphash.String(pathSeed, text)}
		if l.depth == len(text) {
			continue
		}
		for l.parent != nil && l.parent.depth >= l.depth {
			l.parent = l.parent.parent
		}
		if l.parent != nil {
			l.path = maphash.Comparable(pathSeed, [2]uint64{l.parent.path, l.path})
		}
		lines, last = append(lines, l), l
	}
	return lines, err
}

// SentFiles describes a version of a sent file or folder, such as "./nginx.conf: 1.2kB, version 3".
func SentFiles(s *warrenv1.StackSecret) string {
	size := ""
	if s.SizeBytes != nil {
		size = units.HumanSize(float64(s.GetSizeBytes())) + ", "
	}
	return fmt.Sprintf("%s: %sversion %d", s.GetSpec().GetLabels()[specs.FilesPathLabel], size, s.GetVersion())
}

func count(lines []*diffLine) map[uint64]int {
	counts := map[uint64]int{}
	for _, l := range lines {
		counts[l.path]++
	}
	return counts
}
