//go:build linux

package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func names(checks []*check) (all []string) {
	for _, c := range checks {
		all = append(all, c.name)
	}
	return all
}

func TestQueueOrder(t *testing.T) {
	now, present := time.Now(), digests{"s", "c", "code"}
	older := digests{"s", "c", "older"}
	r := record{
		"failed":   {Digests: present, Passed: now, Failed: true},
		"unstable": {Digests: present, Passed: now, Unstable: now},
		"edited":   {Digests: digests{"older", "c", "older"}, Passed: now},
		"covering": {Digests: digests{"s", "older", "older"}, Passed: now},
		"never":    {Digests: present},
		"old":      {Digests: older, Passed: now.Add(-time.Hour)},
		"recent":   {Digests: older, Passed: now},
		"passed":   {Digests: present, Passed: now.Add(-2 * time.Hour)},
	}
	want := strings.Fields("failed unstable new edited covering never old recent passed")
	var queue []*check
	for _, name := range slices.Backward(want) {
		queue = append(queue, &check{name: name, digests: present})
	}
	if sortQueue(queue, r, "commit"); !slices.Equal(names(queue), want) {
		t.Errorf("got %q, want %q", names(queue), want)
	}
}

func TestCommitDecidesOrderWithoutRecord(t *testing.T) {
	queue, r, first := singleChecks(), record{}, map[string]bool{}
	r.prepare(queue, nil)
	for commit := range 200 {
		sortQueue(queue, r, strconv.Itoa(commit))
		first[queue[0].name] = true
	}
	if len(first) != len(queue) {
		t.Errorf("only %v have come first", first)
	}
}

// With any durations, the chosen checks fit into the budget, and each check that can fit gets its turn.
func TestRotationKeepsBudgetAndReachesAllChecks(t *testing.T) {
	const budget = 20 * time.Minute
	rapid.Check(t, func(t *rapid.T) {
		var queue []*check
		for i := range rapid.IntRange(1, 30).Draw(t, "checks") {
			queue = append(queue, &check{
				name: strconv.Itoa(i), lane: lane(rapid.IntRange(0, 2).Draw(t, "lane")),
				estimate: time.Duration(rapid.IntRange(1, 25).Draw(t, "minutes")) * time.Minute,
				needs:    rapid.SampledFrom([][]string{nil, {"for-swarm"}}).Draw(t, "needs"),
			})
		}
		r := record{}
		for run := range queue {
			sortQueue(queue, r, strconv.Itoa(run))
			var work time.Duration
			for _, c := range r.choose(queue, map[string]bool{}, budget) {
				work += c.estimate / time.Duration(checksAtOnce[c.lane])
				r.add(c, result{tries: 1, took: c.estimate}, time.Unix(int64(run), 0))
			}
			if work > budget {
				t.Fatalf("run %d has work for %v", run, work)
			}
		}
		for _, c := range queue {
			if fits := c.estimate+r.preparing(c, nil) <= budget; fits == r[c.name].Passed.IsZero() {
				t.Fatalf("check %s takes %v, and has passed at %v", c.name, c.estimate, r[c.name].Passed)
			}
		}
	})
}

func TestUnstableUntilRepairIsCommitted(t *testing.T) {
	c, r, now := &check{name: "story"}, record{}, time.Now()
	r.add(c, result{tries: 2}, now)
	r.add(c, result{tries: 1}, now.Add(time.Minute))
	if r.prepare([]*check{c}, map[string]time.Time{"story": now.Add(-time.Hour)}); r.urgency(c) != unstable {
		t.Fatalf("after a pass, and with an older repair: %v", r.urgency(c))
	}
	if r.prepare([]*check{c}, map[string]time.Time{"story": now.Add(time.Hour)}); r.urgency(c) != failed {
		t.Fatalf("after the repair: %v", r.urgency(c))
	}
	if r.add(c, result{tries: 1}, now.Add(2*time.Hour)); r.urgency(c) != passed {
		t.Fatalf("after the repair and a pass: %v", r.urgency(c))
	}
}

func TestLimitFollowsRecordedTime(t *testing.T) {
	c := &check{name: "story", estimate: 5 * time.Minute}
	if limit := (record{"story": {Took: 20 * time.Second}}).limit(c); limit != 4*time.Minute {
		t.Errorf("got %v", limit)
	}
}

func newRunner(t *testing.T) (*runner, *bytes.Buffer) {
	t.Chdir(t.TempDir())
	var out bytes.Buffer
	return &runner{file: "record/checks.json", logs: "logs", out: &out, began: time.Now(), record: record{}}, &out
}

func TestResultsAndSecondTries(t *testing.T) {
	r, out := newRunner(t)
	r.budget = time.Hour
	const failOnce = "[ -e %s ] || { touch %[1]s; echo '%s'; exit 1; }"
	queue := []*check{
		{name: "good", command: "true"},
		{name: "bad", command: "echo the cause; exit 3", lane: stories},
		{name: "flaky", command: fmt.Sprintf(failOnce, "flaky", "too slow"), lane: stories},
		{name: "race/a", command: fmt.Sprintf(failOnce, "race", "WARNING: DATA RACE"), lane: goTests},
		{name: "empty", command: "echo testing: warning: no tests to run"},
		{name: "unprepared", command: "touch started", needs: []string{"for-swarm"}}, // there is no Makefile
		{name: "long", command: "touch started", estimate: 2 * time.Hour},
	}
	if err := r.runAll(t.Context(), queue); err != nil {
		t.Fatal(err)
	}
	if err := r.report(t.Context(), queue); err == nil || err.Error() != "failed: bad empty make/for-swarm race/a" {
		t.Errorf("got %v", err)
	}
	for _, want := range []string{
		"    the cause\nFAILED   bad", "    too slow\nUNSTABLE flaky", `"Repairs: flaky"`,
		"last pass never: unprepared", `"make test-all" with more time): long`, "\n2 passed, 4 failed\n",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is missing in\n%s", want, out)
		}
	}
	if _, err := os.Stat("started"); err == nil {
		t.Error("a check has run without its preparation, or without enough time")
	}
	stored, err := updateRecord(r.file, func(record) {})
	if err != nil || stored.urgency(queue[0]) != passed || stored.urgency(queue[1]) != failed || stored.urgency(queue[2]) != unstable {
		t.Errorf("got the record %v, %v", stored, err)
	}
}

func TestHangingCheckIsStopped(t *testing.T) {
	r, _ := newRunner(t)
	r.budget, r.results = time.Nanosecond, map[string]result{}
	if err := r.run(t.Context(), &check{name: "hang", command: "exec sleep 600"}, 10*time.Millisecond); err != nil {
		t.Fatal(err)
	}
	if res := r.results["hang"]; !strings.Contains(fmt.Sprint(res.failure), "time limit") || res.tries != 1 {
		t.Errorf("got %+v, want a failure without a second try", res)
	}
}

// canceller ends a context when a check prints its first output.
type canceller struct{ cancel func() }

func (c canceller) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("running")) {
		c.cancel()
	}
	return len(p), nil
}

func TestInterruptionKeepsResultsAndWaitsForCleanUp(t *testing.T) {
	r, _ := newRunner(t)
	ctx, cancel := context.WithCancel(t.Context())
	r.out = canceller{cancel}
	queue := []*check{
		{name: "first", command: "true"},
		{name: "second", live: true, command: `(trap 'touch cleaned; exit' TERM; echo running; while :; do sleep 0.1; done); true`},
		{name: "third", command: "true"},
	}
	if err := r.runAll(ctx, queue); err != nil {
		t.Fatal(err)
	}
	_, missing := os.Stat("cleaned")
	if err := r.report(ctx, queue); err == nil || missing != nil || len(r.record) != 1 || !r.record["first"].passedOn(queue[0]) {
		t.Errorf("got %v, %v, and the record %v", err, missing, r.record)
	}
}

func TestDamagedRecordIsRefusedAndKept(t *testing.T) {
	file := filepath.Join(t.TempDir(), "checks.json")
	for _, content := range []string{"{", "null", "[]"} {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := updateRecord(file, func(record) {})
		if after, _ := os.ReadFile(file); !strings.Contains(fmt.Sprint(err), "delete it") || string(after) != content {
			t.Errorf("%q: got %v, and the file %q", content, err, after)
		}
	}
}

func TestChangesAndRepairsComeFromGit(t *testing.T) {
	t.Chdir(t.TempDir())
	const history = `git init -q; commit() { git add -A; git -c user.name=t -c user.email=t@example.com commit -q "$@"; }
		touch same moved edited; commit -m first; git mv moved renamed; commit -m second -m 'Repairs: scripts/a
Repairs: drill'; echo more >edited; touch 'new file'`
	if output, err := exec.Command("sh", "-ec", history).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	changed, err := changedSince(t.Context(), "HEAD~1")
	if want := []string{"edited", "moved", "renamed", "new file"}; err != nil || !slices.Equal(changed, want) {
		t.Errorf("got %q, %v, want %q", changed, err, want)
	}
	if repairs, err := readRepairs(t.Context()); err != nil || len(repairs) != 2 || repairs["drill"].IsZero() {
		t.Errorf("got %v, %v", repairs, err)
	}
}

// Each script and each package with tests has a check, and each header names files that exist.
func TestChecksOfThisCheckout(t *testing.T) {
	t.Chdir("../..")
	files, err := readTree(t.Context())
	if err != nil {
		t.Skip("needs a clone of the repository: ", err)
	}
	checks, err := allChecks(files)
	if err != nil {
		t.Fatal(err)
	}
	var sources []string
	for _, c := range checks {
		sources = append(sources, c.sources...)
		for _, path := range slices.Concat(c.sources, c.covers) {
			if !strings.HasSuffix(path, "/testdata") && len(files.below([]string{path})) == 0 {
				t.Errorf("the check %s names %s, which does not exist", c.name, path)
			}
		}
		for _, target := range c.needs {
			if preparations[target] == 0 || !strings.Contains(files["test/tests.mk"]+files["packaging/packages.mk"], "\n"+target+":") {
				t.Errorf("the check %s needs the unknown target %s", c.name, target)
			}
		}
	}
	for file := range files {
		story := strings.HasPrefix(file, "test/") && strings.HasSuffix(file, ".txtar")
		unit := strings.HasSuffix(file, "_test.go") && !strings.HasPrefix(file, "test/e2e/") && !strings.Contains(file, "/testdata/")
		if (story || unit) && !matches(sources, file) {
			t.Errorf("no check runs %s", file)
		}
	}
}
