//go:build linux

package main

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"
)

// check is a command that passes or fails.
type check struct {
	name    string
	command string // for bash; $TIMEOUT is a little less than the check's time limit
	lane    lane
	needs   []string // keys of `preparations`
	// sources are the files that define the check, and covers the code that it tests. Both are files,
	// folders with their subfolders, or patterns. A line "covers: …" in a source adds to covers.
	sources, covers []string
	estimate        time.Duration // applies until the record has a duration
	// cached is set if the duration depends on what Go or make have cached. A repetition of such a
	// command would not repeat all of its work, so it gets no second try.
	cached  bool
	live    bool // print the output while the check runs
	digests digests
}

// lane is a kind of checks that can run at the same time. Lanes run one after the other, because
// tests that depend on time must not run beside stories.
type lane int

const (
	alone   lane = iota // emulated machines lose their sessions if they must share the processors
	goTests             // many packages mostly wait for the kernel or for timers
	stories             // with four at a time on two processors, stories run out of time
)

var checksAtOnce = map[lane]int{alone: 1, goTests: 3, stories: 3}

// preparations are the targets of make that checks need, with their durations on a new machine.
var preparations = map[string]time.Duration{
	"for-stories": time.Minute, "for-servers": 2 * time.Minute, "for-upgrades": time.Minute,
	"last-release": 2 * time.Minute, "older-releases": 4 * time.Minute,
	"tools-image": time.Minute, "for-swarm": time.Minute, "for-examples": 3 * time.Minute, "for-debian13": time.Minute,
	"for-race": 6 * time.Minute, "for-kernel": 2 * time.Minute, "for-arm64": 6 * time.Minute, "for-compose": 4 * time.Minute,
}

const (
	goTest       = "go test -count 1 -vet=off -timeout $TIMEOUT "
	storyCommand = "cd test/e2e && ../../build/e2e.test "
	// Without atexit_sleep_ms, every binary with the race detector sleeps a second before it ends.
	raceCommand = "CGO_ENABLED=1 GORACE=atexit_sleep_ms=10 " + goTest + "$RACE "
)

// slowWithRace has estimates for the packages that need minutes with the race detector.
var slowWithRace = map[string]time.Duration{
	"test/dashboard": 7 * time.Minute, "cmd/warrenctl": 5 * time.Minute, "internal/manager/simulation": 5 * time.Minute,
	"test/requestcheck": 4 * time.Minute, "test/rights": 3 * time.Minute, "internal/manager": 3 * time.Minute,
}

// singleChecks returns the checks that are not derived from files.
func singleChecks() []*check {
	list, everything := strings.Fields, []string{"."}
	return []*check{
		{name: "units", command: "make test-units", covers: everything, estimate: 8 * time.Minute, cached: true, live: true},
		{name: "lint", command: "make lint", covers: everything, estimate: 5 * time.Minute, cached: true, live: true},
		{name: "packages-lint", command: "make packages-lint", needs: list("for-stories"),
			sources: list("packaging systemd"), estimate: 2 * time.Minute},
		{name: "site", command: "make site", sources: list("tools/site"), covers: list("docs"), estimate: time.Minute},
		{name: "demo", command: "make test-demo", needs: list("for-stories for-servers"),
			sources: list("test/demo"), covers: list("test/cluster test/lab"), estimate: time.Minute},
		{name: "lab", command: "test/lab/check.sh", needs: list("for-stories for-servers"),
			sources: list("test/lab"), covers: list("test/cluster test/machine"), estimate: time.Minute},
		{name: "drill", command: "make test-drill", needs: list("for-stories for-servers"),
			sources: list("test/drill"), covers: list("internal/manager/loops internal/agent/tasks"), estimate: 5 * time.Minute},
		{name: "debian13", command: "export WARREN_TEST_DEBIAN=trixie; " + storyCommand + "-test.run '^TestInstalledPackages$/^debian$'",
			lane: stories, needs: list("for-stories for-debian13"), sources: list("test/e2e/packages/debian.txtar"), estimate: 2 * time.Minute},
		{name: "released-scripts", lane: goTests,
			command: goTest + "./cmd/warrenctl -run '^TestScriptsOfLastRelease$' -released-scripts",
			sources: list("cmd/warrenctl/released_scripts_test.go cmd/warrenctl/testdata/released-differences.txt test/released/commits.txt"),
			covers:  list("cmd/warrenctl internal/ctl internal/manager internal/model proto"), estimate: 2 * time.Minute},
		{name: "simulation/cluster", lane: goTests,
			command: goTest + "./internal/manager/simulation -nodes 200 -seeds 8 -schedules 10 -worlds 1000 -watching 1000",
			sources: list("internal/manager/simulation"), covers: list("internal/manager/loops internal/manager/dispatch"), estimate: 10 * time.Minute},
		{name: "simulation/mirrors", lane: goTests,
			command: goTest + "./internal/model/mirror/simulation -run Histories -histories 100000 -clusters 100",
			sources: list("internal/model/mirror/simulation"), covers: list("internal/model/mirror internal/manager/loops/mirrors"), estimate: 5 * time.Minute},
		{name: "kernel/amd64", command: "make test-kernel-amd64", needs: list("for-stories for-kernel"),
			sources: list("test/kernel"), covers: list("internal/agent/overlay/wireguard"), estimate: 10 * time.Minute},
		{name: "kernel/arm64", command: "make test-kernel-arm64", needs: list("for-arm64"),
			sources: list("test/kernel/arm64image.sh test/kernel/guest/arm64.sh"), covers: list("packaging go.mod"), estimate: 4 * time.Minute},
		{name: "kernel/debian13", command: "WARREN_TEST_VM_DEBIAN=trixie WARREN_TEST_RUNTIME=crun make test-kernel RUN=mirrors",
			needs: list("for-stories for-servers"), sources: list("test/machine/vmimage.sh"), covers: list("internal/mirrordaemon"), estimate: 2 * time.Hour},
		// The scripts of mirrored volumes rely on disks that lose unflushed writes.
		{name: "kernel/disks", command: goTest + "./test/machine -run TestVirtualMachine -vm", needs: list("for-stories"),
			sources: list("test/machine"), estimate: 2 * time.Minute},
	}
}

// scriptFolders describes the folders in test/e2e. The key is the Go test that runs the scripts.
var scriptFolders = map[string]struct {
	folder, needs string
	lane          lane
	estimate      time.Duration
}{
	"TestEndToEndScripts":   {"scripts", "", stories, time.Minute},
	"TestInstalledPackages": {"packages", "for-upgrades", stories, 3 * time.Minute},
	"TestDockerSwarm":       {"swarm", "for-swarm", stories, 2 * time.Minute},
	"TestMirroredVolumes":   {"mirrors", "for-servers", alone, 4 * time.Minute},
}

// longScripts contains the estimates of scripts that take much longer than the others in their folder.
// With the default estimate, the queue would stop these scripts too early.
var longScripts = map[string]time.Duration{
	"mirrors/large":           40 * time.Minute,
	"mirrors/many":            12 * time.Minute,
	"mirrors/memory-pressure": 35 * time.Minute,
	"mirrors/replaced":        20 * time.Minute,
	"mirrors/stack-mirror":    12 * time.Minute,
}

var (
	testFunction = regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\)`)
	usesServers  = regexp.MustCompile(`(?m)^(postgres|apps|acme|docker|drill|s3)\b`)
	usesLast     = regexp.MustCompile(`(?m)^repository --released last `)
	usesOlder    = regexp.MustCompile(`(?m)^repository --released \d`)
	coversLine   = regexp.MustCompile(`(?m)^(?:#|//) covers: (.*)$`)
)

// allChecks returns every check of a checkout. A new script or package needs no entry here.
func allChecks(files tree) ([]*check, error) {
	checks, tested := singleChecks(), map[string]bool{} // packages
	for _, file := range files.below([]string{"."}) {
		switch dir := path.Dir(file); {
		case !strings.HasSuffix(file, "_test.go") || strings.Contains(file, "/testdata/") || tested[dir]:
		case dir == "test/e2e":
			checks = append(checks, storiesIn(files, file)...)
		default:
			tested[dir] = true
			checks = append(checks, &check{
				name: "race/" + dir, command: raceCommand + "./" + dir, lane: goTests, needs: []string{"for-race"},
				sources: []string{dir + "/*_test.go"}, covers: []string{dir + "/*", dir + "/testdata"},
				estimate: cmp.Or(slowWithRace[dir], 15*time.Second),
			})
		}
	}
	code := files.digest([]string{"."}, ".md")
	for _, c := range checks {
		for _, source := range files.below(c.sources) {
			if header := coversLine.FindStringSubmatch(files[source]); header != nil {
				c.covers = slices.Concat(c.covers, strings.Fields(header[1]))
			}
		}
		if len(c.covers) == 0 && c.lane == stories {
			return nil, fmt.Errorf("%s has no header: add a comment line such as \"covers: internal/agent/logs\"", c.sources[0])
		}
		c.digests = digests{Sources: files.digest(c.sources, ""), Covered: files.digest(c.covers, ""), Code: code}
	}
	return checks, nil
}

// storiesIn returns a check for each test in a Go file of test/e2e, or for each of the test's scripts.
func storiesIn(files tree, file string) (checks []*check) {
	for _, match := range testFunction.FindAllStringSubmatch(files[file], -1) {
		test := match[1]
		scripts, found := scriptFolders[test]
		if !found {
			c := &check{name: "e2e/" + test, command: storyCommand + "-test.run '^" + test + "$'",
				lane: stories, needs: []string{"for-stories"}, sources: []string{file}, estimate: 2 * time.Minute}
			if test == "TestComposeComparison" { // it runs six scripts at once
				c.lane, c.needs, c.estimate = alone, append(c.needs, "for-compose"), 4*time.Minute
				c.sources = append(c.sources, "test/comparison", "tools/compose")
			}
			checks = append(checks, c)
			continue
		}
		for _, script := range files.below([]string{"test/e2e/" + scripts.folder + "/*.txtar"}) {
			name := strings.TrimSuffix(path.Base(script), ".txtar")
			c := &check{name: scripts.folder + "/" + name, command: storyCommand + "-test.run '^" + test + "$/^" + name + "$'",
				lane: scripts.lane, needs: strings.Fields("for-stories " + scripts.needs), sources: []string{script}}
			c.estimate = cmp.Or(longScripts[c.name], scripts.estimate)
			switch {
			case c.name == "packages/local": // "make test" runs it, and must not build other releases
				c.needs = c.needs[:1]
			case c.name == "mirrors/upgrade":
				c.needs = append(c.needs, "for-upgrades")
			case c.name == "scripts/examples" || c.name == "scripts/restart-waits":
				c.needs = append(c.needs, "for-examples")
			case c.name == "scripts/examples-wal":
				c.needs = append(c.needs, "for-examples", "for-servers")
			case strings.HasPrefix(name, "tools-"):
				c.needs = append(c.needs, "tools-image")
			case usesServers.MatchString(files[script]):
				c.needs = append(c.needs, "for-servers")
			}
			if usesLast.MatchString(files[script]) {
				c.needs = append(c.needs, "last-release")
			}
			if usesOlder.MatchString(files[script]) {
				c.needs = append(c.needs, "older-releases")
			}
			checks = append(checks, c)
		}
	}
	return checks
}

// concerns reports whether a change of the file makes this check necessary.
func (c *check) concerns(file string) bool {
	return matches(c.sources, file) || matches(c.covers, file)
}
