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
// docs/reference, which shows the syntax of commands and not commands to run.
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
	for path, page := range handbook(t, "../../CHANGELOG.md", "../../SECURITY.md") {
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
	pages := handbook(t, "../../ARCHITECTURE.md", "../../CONTRIBUTING.md", "../../CHANGELOG.md", "../../SECURITY.md")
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

// figures lists figures on documentation pages, each with the line of code that decides it.
var figures = []struct{ page, says, file, code string }{
	{"backups", "keeps the last 14 (`--keep`)", "internal/specs/backups.go", "defaultKeptBackups = 14"},
	{"compose", "lists the last 10 deploys", "internal/manager/stacks/stacks.go", "DeployHistory = 10"},
	{"disk-space", "removed 24 h after their last task", "cmd/warren-agent/flags.go", `default:"24h"`},
	{"disk-space", "more than 85 % full, earlier, until it is 80 % full", "internal/agent/storage/decide.go", "highWater = 0.85 lowWater = 0.80"},
	{"request-check", "At least 5 requests from at least 3 clients", "internal/manager/requestcheck/compare.go", "minFailures, minClients = 5, 3"},
	{"request-check", "1.5 times as often as the old one, and 2 percentage points more", "internal/manager/requestcheck/compare.go", "= 1.5, 0.02, 0.1"},
	{"request-check", "waits up to 30 seconds", "internal/manager/rollout/requests.go", "suspicionTime = 30 * time.Second"},
	{"failures", "stay for `--restart-grace` (60 s)", "internal/clusterspec/spec.go", "defaultRestartGrace = 60 * time.Second"},
	{"failures", "no heartbeat for 2.5 s", "internal/manager/dispatch/heartbeat.go", "max(interval*5/2, minSilenceTimeout)"},
	{"failures", "3.5 s after the last heartbeat", "internal/clusterspec/spec.go", "DefaultNodeGrace = 3500 * time.Millisecond"},
	{"failures", "more than 200 nodes", "internal/manager/dispatch/heartbeat.go", "fullRateSessions = 200"},
	{"failures", "cannot reach a manager within 2 s", "internal/agent/overlay/run.go", "managerWait = 2 * time.Second"},
	{"getting-started", "differ by at most four minutes", "internal/ctl/machines/facts.go", "clockLimit = 4 * time.Minute"},
	{"health-checks", "after three failed probes in a row, one every 30 seconds", "internal/agent/prober/check.go", "defaultInterval = 30 * time.Second"},
	{"health-checks", "after three failed probes in a row", "internal/agent/prober/check.go", "defaultRetries = 3"},
	{"health-checks", "come at once, after 100 ms", "internal/agent/prober/progress.go", "firstDelay = 100 * time.Millisecond"},
	{"health-checks", "then after 1 second, 2 seconds and so on, up to 60 seconds", "internal/agent/supervisor/policy.go", "firstDelay = time.Second // before the second restart; the first has no delay defaultMaxDelay = time.Minute"},
	{"health-checks", "from 1 up to 60 seconds", "internal/manager/slot/rules.go", "ShortestBackOff = time.Second LongestBackOff = time.Minute"},
	{"installation", "need systemd 249 or newer", "packaging/warren-agent.yaml", "systemd (>= 249)"},
	{"installation", "systemd stops trying after 5 minutes", "systemd/warren-manager.service", "StartLimitIntervalSec=15min StartLimitBurst=150"},
	{"installation", "systemd stops trying after 5 minutes", "systemd/warren-manager.service", "RestartSec=2"},
	{"jobs", "the job fails after 3 attempts. With a higher `--retries`, Warren tries up to 10 times", "internal/specs/jobs.go", "GetMaxAttempts(), 3), 10)"},
	{"logs", "at most three files of 10 MB", "internal/agent/logs/writer.go", "DefaultMaxSize = 10_000_000 DefaultMaxFiles = 3"},
	{"logs", "the last 5 ended tasks", "internal/manager/retention/retention.go", "DefaultTaskHistory = 5"},
	{"managers", "wait 3.6 s before they replace a silent leader", "internal/manager/consensus/config.go", "pauseAllowance = 1600 * time.Millisecond networkAllowance = 400 * time.Millisecond"},
	{"managers", "reserves 32 MiB for its log", "internal/manager/consensus/reserve.go", "logReserve = 32 << 20"},
	{"managers", "less than 128 MiB or 1,000 inodes", "internal/manager/consensus/reserve.go", "lowBytes = 128 << 20 lowInodes = 1000"},
	{"monitoring", "the last 10,000 events", "internal/manager/events/log.go", "capacity = 10_000"},
	{"migrating-from-swarm", "are limited to 1,024. The program can raise this to 524,288", "internal/agent/runtime/ocispec/limits.go", "softFiles, hardFiles = 1024, 524288"},
	{"monitoring", "has six or more characters", "internal/ctl/bundle/redact.go", "longEnough = 6"},
	{"networking", "Warren opens the port up to 30 seconds after", "internal/agent/overlay/port/keeper.go", "first, most = time.Second, 30 * time.Second"},
	{"networking", "from 30000 to 32767", "internal/manager/addressing/layout.go", "firstPort = 30000 lastPort = 32767"},
	{"placement", "in the last five minutes, the service failed five times", "internal/manager/scheduler/failures.go", "maxFailures = 5 failureWindow = 5 * time.Minute"},
	{"planning", "7 (maximum)", "internal/manager/consensus/membership.go", "MaxManagers = 7"},
	{"requirements", "Linux 5.6 or newer", "internal/ctl/machines/facts.go", "oldestKernel = [2]int{5, 6}"},
	{"requirements", "249 or newer", "internal/ctl/machines/facts.go", "oldestSystemd = 249"},
	{"requirements", "by at most four minutes", "internal/ctl/machines/facts.go", "clockLimit = 4 * time.Minute"},
	{"requirements", "containerd 1.6 or newer", "packaging/warren-agent.yaml", "containerd (>= 1.6)"},
	{"secrets", "at most 500 KiB, a config 1,000 KiB", "internal/manager/requests/secretops/secret.go", "maxSecretBytes = 500 << 10 maxConfigBytes = 1000 << 10"},
	{"certificates", "valid for 7 days", "internal/manager/authority/authority.go", "tokenLife = 7 * 24 * time.Hour"},
	{"certificates", "valid for 30 days", "internal/clusterspec/spec.go", "defaultCertificateLife = 30 * 24 * time.Hour"},
	{"security", "valid for one year", "internal/manager/requests/userops/user.go", "defaultUserLife = 365 * 24 * time.Hour"},
	{"theft", "the last 1,000 secrets of a node", "internal/specs/received.go", "maxReceivedSecrets = 1000"},
	{"theft", "the last 100 removed nodes", "internal/manager/authority/removed.go", "maxReceived = 100"},
	{"audit-log", "at most 20 per second", "internal/manager/audit/limit.go", "maxPerSecond = 20"},
	{"services", "the digest within 3 seconds", "internal/registryclient/resolve.go", "wholeTime = 3 * time.Second"},
	{"updates", "waits at most 3 seconds for a node", "internal/manager/dispatch/withdrawal.go", "withdrawalTimeout = 3 * time.Second"},
	{"updates", "`--stop-drain-period` (default: 100 ms)", "internal/agent/supervisor/policy.go", "defaultDrain = 100 * time.Millisecond"},
	{"updates", "`--stop-grace-period` (default: 10 s)", "internal/specs/settings.go", "DefaultStopGrace = 10 * time.Second"},
	{"updates", "for 5 seconds (`--update-monitor`)", "internal/manager/rollout/policy/policy.go", "DefaultMonitor = 5 * time.Second"},
	{"updates", "good for 10 minutes", "internal/manager/rollout/policy/policy.go", "DefaultProgressDeadline = 10 * time.Minute"},
	{"updates", "another 5 minutes (`--update-keep`)", "internal/manager/rollout/policy/policy.go", "DefaultKeep = 5 * time.Minute"},
	{"updates", "there is one step of 10 %", "internal/manager/rollout/policy/policy.go", "DefaultWeight = 10"},
	{"automatic-updates", "asks the registries every 15 minutes", "internal/manager/newerimages/checker.go", "interval = 15 * time.Minute"},
	{"updates", "keeps the last ten revisions", "internal/manager/retention/retention.go", "RevisionHistory = 10"},
	{"warrenctl", "tries this for up to ten seconds", "internal/ctl/client/failover.go", "patience = 10 * time.Second"},
	{"warrenctl", "or for five seconds if one of its programs", "internal/ctl/progress/ports.go", "restartedMonitor = 5 * time.Second"},
	{"warrenctl", "after a minute. In a stack, not before its other services have been running for two minutes", "internal/manager/progress/stuck.go", "loopTime = time.Minute"},
	{"warrenctl", "| after two minutes |", "internal/ctl/progress/ports.go", "openTime = 2 * time.Minute"},
	{"web", "requests wait for up to 5 seconds", "internal/ingress/proxy/balancer.go", "taskWait = 5 * time.Second"},
	{"web", "A client that pauses for a minute", "internal/ingress/proxy/body.go", "PauseTimeout = time.Minute"},
	{"web", "A service can have at most 256 routes", "proto/warren/v1/service.proto", "Route routes = 16 [(buf.validate.field).repeated.max_items = 256]"},
	{"web", "longer than another 3 seconds", "internal/ingress/server.go", "http3Farewell = 3 * time.Second"},
	{"web", "waits up to 2 minutes until the name servers", "internal/ingress/certificates/dnshook.go", "visibleTimeout = 2 * time.Minute"},
}

// TestDocumentationFigures fails if a figure changes either on its page or in the code. Then correct
// both, and the list.
func TestDocumentationFigures(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile("../../" + path)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Join(strings.Fields(string(text)), " ")
	}
	for _, f := range figures {
		if page := "docs/" + f.page + ".md"; !strings.Contains(read(page), f.says) {
			t.Errorf("%s does not say %q, which %s decides", page, f.says, f.file)
		}
		if !strings.Contains(read(f.file), f.code) {
			t.Errorf("%s no longer contains %q: does docs/%s.md still say the truth? %q", f.file, f.code, f.page, f.says)
		}
	}
}

// TestReadmeFiguresComeFromSpeedPage checks that the README only repeats measured figures.
func TestReadmeFiguresComeFromSpeedPage(t *testing.T) {
	pages := handbook(t)
	table := regexp.MustCompile(`\n## Speed\n\n((?:\|.*\n)+)`).FindStringSubmatch(pages["../../README.md"])
	if table == nil || !strings.Contains(pages["../../docs/design/speed.md"], table[1]) {
		t.Error("the table below Speed in README.md must be a copy of the one in docs/design/speed.md")
	}
}

func TestReadmeLinksEveryPage(t *testing.T) {
	pages := handbook(t)
	for path := range pages {
		index, link := "../../README.md", strings.TrimPrefix(path, "../../")
		if name, design := strings.CutPrefix(link, "docs/design/"); design {
			index, link = "../../docs/design/README.md", name
		}
		if path != index && !strings.Contains(pages[index], "]("+link+")") {
			t.Errorf("%s has no link to %s", index, link)
		}
	}
}

func TestDocumentationListsAllEventTypes(t *testing.T) {
	row := regexp.MustCompile("(?m)^\\| `type` \\|.*: (.*) \\|$").FindStringSubmatch(handbook(t)["../../docs/monitoring.md"])
	if row == nil {
		t.Fatal("docs/monitoring.md has no row for the filter type")
	}
	listed := regexp.MustCompile(", | or ").Split(row[1], -1)
	for number, name := range warrenv1.EventObject_name {
		if word := strings.ToLower(strings.TrimPrefix(name, "EVENT_OBJECT_")); number != 0 && !slices.Contains(listed, word) {
			t.Errorf("docs/monitoring.md lacks the event type %s", word)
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
	references, err := filepath.Glob("../../docs/reference/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for path, page := range handbook(t, append(references, "../../CHANGELOG.md", "../../SECURITY.md")...) {
		if ids := namedCommits(page); len(ids) > 0 && !strings.Contains(path, "/design/") {
			t.Errorf("%s names the commits %q: write the number of the version", path, ids)
		}
	}
}
