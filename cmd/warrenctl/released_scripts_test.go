package main

import (
	"archive/zip"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cuemby/warren/test/released"
)

var releasedScripts = flag.Bool("released-scripts", false, "run the scripts of the last release, which git must have")

const differencesFile = "testdata/released-differences.txt"

// TestScriptsOfLastRelease runs the scripts of the last release against this build. Today's scripts
// cannot show that users' scripts still work, because they change together with the code.
func TestScriptsOfLastRelease(t *testing.T) {
	if !*releasedScripts {
		t.Skip("give -released-scripts")
	}
	dir := checkOutReleasedScripts(t)
	differences := readDifferences(t)
	for script, lines := range differences {
		if err := replaceEndless(filepath.Join(dir, script+".txtar"), lines); err != nil {
			t.Errorf("%v: correct the lines about %s in %s", err, script, differencesFile)
		}
	}
	testscript.RunT(&comparingT{T: t, differences: differences}, scriptParams(dir))
}

// checkOutReleasedScripts returns a folder with the scripts of the last release.
func checkOutReleasedScripts(t *testing.T) string {
	const scripts = "testdata/script"
	_, commit := released.Last()
	git := exec.CommandContext(t.Context(), "git", "archive", "--format=zip", commit, scripts)
	git.Stderr = t.Output()
	zipped, err := git.Output()
	if err != nil {
		t.Fatalf("read the released commit %s: %v: in a shallow clone, run `git fetch --unshallow`", commit, err)
	}
	files, err := zip.NewReader(bytes.NewReader(zipped), int64(len(zipped)))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	return filepath.Join(dir, scripts)
}

// expected maps the numbers of a script's lines that are expected to fail to whether the line is
// endless: its command used to be refused, and now runs until it is interrupted.
type expected map[int]bool

// replaceEndless replaces the endless lines of a script by a command that fails at once.
func replaceEndless(path string, differences expected) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	lines := strings.Split(string(text), "\n")
	for i := range lines {
		if differences[i+1] {
			lines[i] = "exists endless-command-not-run"
		}
	}
	return os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o600)
}

var differenceLine = regexp.MustCompile(`^([\w-]+):(\d+) +(\(endless\) +)?\S`)

// readDifferences returns the lines that are expected to fail, by script.
func readDifferences(t *testing.T) map[string]expected {
	text, err := os.ReadFile(differencesFile)
	if err != nil {
		t.Fatal(err)
	}
	differences := map[string]expected{}
	for line := range strings.Lines(string(text)) {
		if parts := differenceLine.FindStringSubmatch(line); parts != nil {
			script := parts[1]
			if differences[script] == nil {
				differences[script] = expected{}
			}
			number, _ := strconv.Atoi(parts[2]) // only digits
			differences[script][number] = parts[3] != ""
		} else if !strings.HasPrefix(line, "#") {
			t.Errorf("%s: %q is not SCRIPT:LINE REASON", differencesFile, line)
		}
	}
	return differences
}

// comparingT lets a script pass if exactly the expected lines fail. With ContinueOnError, testscript
// runs the whole script, calls FailNow, and then logs the script's output, which names the lines.
type comparingT struct {
	*testing.T
	differences map[string]expected
	log         strings.Builder
}

var (
	errScriptFailed = errors.New("the script has failed")
	failedLine      = regexp.MustCompile(`(?m)^FAIL: .*?\.txtar:(\d+): `)
)

func (c *comparingT) Verbose() bool   { return testing.Verbose() }
func (c *comparingT) Log(args ...any) { fmt.Fprintln(&c.log, args...) }
func (c *comparingT) FailNow()        { panic(errScriptFailed) }

func (c *comparingT) Run(script string, run func(testscript.T)) {
	c.T.Run(script, func(t *testing.T) {
		one := &comparingT{T: t}
		passed := one.passes(run)
		var failed []int
		for _, parts := range failedLine.FindAllStringSubmatch(one.log.String(), -1) {
			line, _ := strconv.Atoi(parts[1]) // only digits
			failed = append(failed, line)
		}
		if !passed && len(failed) == 0 {
			t.Error("the script has failed outside its lines")
		}
		for _, line := range failed {
			if _, listed := c.differences[script][line]; !listed {
				t.Errorf("%s:%d has worked in the last release: repair it, or give the reason in %s", script, line, differencesFile)
			}
		}
		if t.Failed() {
			t.Log(one.log.String())
		}
		for line := range c.differences[script] {
			if !slices.Contains(failed, line) {
				t.Errorf("%s:%d passes: remove it from %s", script, line, differencesFile)
			}
		}
	})
}

// passes runs a script, and reports whether it has ended without a call of FailNow.
func (c *comparingT) passes(run func(testscript.T)) bool {
	defer func() {
		cause := recover()
		if err, _ := cause.(error); cause != nil && !errors.Is(err, errScriptFailed) {
			panic(cause)
		}
	}()
	run(c)
	return true
}
