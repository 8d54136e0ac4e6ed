package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"go.yaml.in/yaml/v3"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// model returns the command line's parser.
func model(t *testing.T) *kong.Kong {
	t.Helper()
	return newParser(t.Context(), &cli{}, output.Standard(t.Context()), func(int) {}, nil)
}

// words returns the words that a user types for a command.
func words(n *kong.Node) []string {
	if n.Type != kong.CommandNode {
		return nil
	}
	return append(words(n.Parent), n.Name)
}

func TestEveryDurationFlagExplainsInvalidValues(t *testing.T) {
	parser, found := model(t), 0
	for _, command := range parser.Model.Leaves(true) {
		name := strings.Join(words(command), " ")
		for _, flag := range command.Flags {
			of := flag.Target.Type()
			if of.Kind() == reflect.Pointer {
				of = of.Elem()
			}
			if of != reflect.TypeFor[time.Duration]() {
				if flag.PlaceHolder == "DURATION" {
					t.Errorf("%s --%s is a duration and not a time.Duration", name, flag.Name)
				}
				continue
			}
			found++
			for value, want := range map[string]string{
				"5":   `--` + flag.Name + `: "5" is not a duration: use a number with a unit, such as 5s, 2m30s, 1h or 30d`,
				"-3s": `--` + flag.Name + `: "-3s" is negative, but a duration cannot be negative; use`,
				"abc": `--` + flag.Name + `: "abc" is not a duration: use`,
			} {
				_, err := parser.Parse(slices.Concat(words(command), []string{"--" + flag.Name, value}))
				if err == nil || !strings.HasPrefix(err.Error(), want) {
					t.Errorf("%s --%s %s: %v", name, flag.Name, value, err)
				}
			}
		}
	}
	if found < 20 {
		t.Errorf("only %d durations are there", found)
	}
}

// These commands have no JSON output: they print only names, ids, a sentence about the operation,
// or text for other programs. A command that shows objects must support -o json and -o yaml, so do
// not add it to this list.
var says = []string{
	"service create", "service scale", "service rollback", "service accept",
	"service pause", "service resume", "service abort", "service promote", "service rm",
	"job run", "job rerun", "job stop", "job rm",
	"node update", "node drain", "node stop-tasks", "node pause", "node activate", "node rotate-key", "node rm", "network create", "network rm", "image rm", "image token", "manager rm",
	"secret create", "secret update", "secret rm", "config create", "config update", "config rm",
	"registry login", "registry logout", "alert create", "alert test", "alert pause", "alert resume", "alert rm", "dashboard",
	"address add", "address update", "address move", "address rm",
	"config show", // only the content
	"exec", "task exec", "service exec", "debug task", "run", "attach", "cp", "port-forward",
	"stack rm", "route maintenance on", "route maintenance off", "route move", "route renew", "route ca rotate",
	"dashboard",                    // a page for the browser
	"stack config", "stack import", // Compose files
	"schedule create", "schedule update", "schedule run", "schedule pause", "schedule resume", "schedule rm",
	"volume create", "volume adopt", "volume rm", "volume backup", "volume restore", "volume move", "volume mirror", "volume accept",
	"__git",                         // only for the managers' units
	"stack follow", "stack encrypt", // the story git checks -o json, because it needs systemd
	"volume repair", "stack mirror", // stack-mirror.txtar checks the plan's -o json, because it needs nodes with DRBD
	"cluster init", "cluster create", "cluster upgrade", "machine add", "machine rm", "cluster update", "cluster join", "cluster leave", "cluster unlock", "cluster restore", "cluster recover", "cluster backup save", "cluster ca rotate",
	"user create", "user rm", "context use", "context import", "context export", "context rm",
	"context current",          // only a name
	"debug bundle",             // the name of the file, and what it contains
	"help",                     // text for people
	"completion", "__complete", // for shells
}

// These commands show objects. The first text after a command contains its arguments. The other
// texts are keys that its JSON output must contain; if the output is an array, its elements must
// contain them.
var shows = map[string][]string{
	"service ls":            {"", "service", "progress"},
	"service logs":          {"web", "time", "service", "task", "taskId", "node", "stream", "line"},
	"task logs":             {"web.1", "time", "service", "task", "taskId", "node", "stream", "line"},
	"service ps":            {"web", "task", "nodeHostname", "image"},
	"service inspect":       {"web", "service", "progress"},
	"service describe":      {"web", "service", "progress"},
	"service history":       {"web", "revision"},
	"service diff":          {"web", "service", "from", "to", "changes"},
	"service rebalance":     {"-dq web", "service", "id", "moving"},
	"service update":        {"--dry-run --image app:9 web", "service", "plan"},
	"job ls":                {"", "service", "progress"},
	"job ps":                {"web", "task", "nodeHostname", "image"},
	"job logs":              {"web", "time", "service", "task", "taskId", "node", "stream", "line"},
	"job inspect":           {"web", "service", "progress"},
	"job describe":          {"web", "service", "progress"},
	"stack ls":              {"", "stack", "serviceCount", "converged"},
	"stack ps":              {"shop", "task", "nodeHostname", "image"},
	"stack services":        {"shop", "service", "progress"},
	"stack logs":            {"shop", "time", "service", "task", "taskId", "node", "stream", "line"},
	"stack history":         {"shop", "stack", "number", "spec"},
	"stack deploy":          {"--dry-run -c COMPOSE shop", "changes"},
	"stack rollback":        {"--dry-run shop", "changes"},
	"stack backup save":     {"shop", "id", "at"},
	"stack backup ls":       {"shop", "id", "at"},
	"stack copy":            {"--dry-run shop staging", "restore"},
	"stack restore":         {"--dry-run shop", "backup"},
	"stack quota":           {"", "stack", "quota", "used"},
	"schedule ls":           {"", "spec", "nextAt"},
	"schedule history":      {"report", "number", "state"},
	"schedule logs":         {"report", "time", "service", "task", "taskId", "node", "stream", "line"},
	"schedule inspect":      {"report", "spec", "nextAt"},
	"schedule describe":     {"report", "spec", "nextAt"},
	"task ls":               {"", "task", "nodeHostname", "image"},
	"task inspect":          {"web.1", "entry", "spec"},
	"task describe":         {"web.1", "entry", "spec"},
	"node ls":               {"", "node"},
	"node ps":               {"n1", "task", "nodeHostname", "image"},
	"node inspect":          {"n1", "node"},
	"node describe":         {"n1", "node"},
	"address ls":            {"", "address", "holder"},
	"address inspect":       {"192.0.2.10", "address", "candidates"},
	"address describe":      {"192.0.2.10", "address", "candidates"},
	"why address":           {"192.0.2.10", "object", "name", "condition"},
	"network ls":            {"", "network"},
	"network inspect":       {"default", "network"},
	"network describe":      {"default", "network"},
	"network check":         {"", "hostname", "pings"},
	"route ls":              {"", "route", "serviceName"},
	"route describe":        {"shop.internal", "route", "serviceName"},
	"route ca show":         {"", "certificate"},
	"node revoke":           {"--dry-run n1", "nodes", "workerToken"},
	"secret ls":             {"", "secret"},
	"secret inspect":        {"password", "secret"},
	"secret describe":       {"password", "secret"},
	"config ls":             {"", "secret"},
	"config inspect":        {"app.conf", "secret"},
	"config describe":       {"app.conf", "secret"},
	"volume ls":             {"", "volume"},
	"volume inspect":        {"data", "volume"},
	"volume describe":       {"data", "volume"},
	"volume prune":          {"--all --dry-run", "volume"},
	"image outdated":        {"local", "service", "image"},
	"image push":            {"--file IMAGE shop:4", "name", "digest"},
	"image ls":              {"", "image"},
	"image inspect":         {"shop:4", "image"},
	"image describe":        {"shop:4", "image"},
	"registry ls":           {"", "secret"},
	"alert ls":              {"", "receiver"},
	"alert problems":        {"", "key", "problem"},
	"cluster info":          {"", "cluster", "managers", "nodes"},
	"cluster check":         {"n1 --ignore=single,room,volume,image,ingress,address,replicas", "machines", "checkedAt"},
	"cluster join-token":    {"worker", "token", "expiresAt"},
	"cluster unlock-key":    {"", "key"},
	"cluster backup verify": {"BACKUP", "clusterName", "sha256", "encrypted"},
	"cluster ca ls":         {"", "digest", "certificate"},
	"cluster ca show":       {"", "digest", "certificate"},
	"manager ls":            {"", "id", "addr"},
	"user ls":               {"", "meta", "role"},
	"context ls":            {"", "name"},
	"context show":          {"local", "name"},
	"why service":           {"web", "object", "name", "wanted"},
	"why task":              {"web.1", "object", "name", "wanted"},
	"why node":              {"n1", "object", "name", "wanted"},
	"why schedule":          {"report", "object", "name", "wanted"},
	"why stack":             {"shop", "object", "name", "condition"},
	"why volume":            {"data", "object", "name", "condition"},
	"why manager":           {"HOST", "object", "name", "condition"},
	"why any":               {"web", "object", "name", "wanted"},
	"logs":                  {"web", "time", "service", "task", "taskId", "node", "stream", "line"},
	"history":               {"", "time", "kind", "text"},
	"stack diff":            {"shop", "stack", "from", "to", "lines"},
	"events":                {"--filter type=service", "index", "time", "object", "objectId", "objectName", "action"},
	"version":               {"", "client", "manager", "cluster"},
	"top":                   {"", "nodeId", "hostname", "usage"},
	"system info":           {"", "name", "versions", "managers", "nodes", "tasks", "warnings"},
	"system df":             {"", "nodeId", "hostname", "disk"},
	"system prune":          {"--dry-run", "nodeId", "hostname", "pruned"},
}

func TestCommandsThatShowObjectsSupportJSON(t *testing.T) {
	for _, c := range model(t).Model.Leaves(false) {
		name := strings.Join(words(c), " ")
		of := slices.IndexFunc(c.Flags, func(f *kong.Flag) bool { return f.Name == "output" })
		switch {
		case slices.Contains(says, name):
			continue
		case shows[name] == nil:
			t.Errorf("%s is neither among the commands that show something for programs nor among those that only say what they did", name)
		case of < 0 || c.Flags[of].Short != 'o':
			t.Errorf("%s has no -o", name)
		default:
			for _, form := range []string{"json", "yaml"} {
				if !slices.Contains(strings.Split(c.Flags[of].Enum, ","), form) {
					t.Errorf("%s has no -o %s", name, form)
				}
			}
		}
	}
}

func TestCommandJSONOutputHasExpectedKeys(t *testing.T) {
	dir := t.TempDir()
	cluster, err := simcluster.New()
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	}()
	t.Setenv("WARREN_SOCKET", cluster.Proxy.Addr)
	t.Setenv("WARREN_AGENT_SOCKET", filepath.Join(dir, "agent.sock"))
	t.Setenv("WARREN_RESOLVE_IMAGE", "never")
	t.Setenv("HOME", dir)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(dir, "config"))
	backup := filepath.Join(dir, "backup")
	do := func(line ...string) []byte {
		t.Helper()
		var out, said bytes.Buffer
		streams := &output.Streams{In: strings.NewReader(""), Out: output.Stream{Writer: &out}, Err: output.Stream{Writer: &said}, Now: time.Now}
		c := &cli{}
		parsed, err := newParser(t.Context(), c, streams, func(int) {}, findCommand(line)).Parse(line)
		if err != nil {
			t.Errorf("%q: %v", line, err)
			return nil
		}
		s := &command.Session{Streams: streams, Connection: c.Connection}
		if err = s.Connect(parsed); err == nil {
			err = parsed.Run(s)
			s.Close()
		}
		// There is no registry, so `image outdated` prints its list and then fails. The failing job
		// is a problem for `alert problems`.
		if err != nil && !slices.Contains(line, "outdated") && !slices.Contains(line, "failing") {
			t.Errorf("%q: %v\n%s", line, err, said.Bytes())
		}
		return out.Bytes()
	}
	do("cluster", "init", "--autolock")
	if err := cluster.Join(t.Context(), "n1", "n2"); err != nil {
		t.Fatal(err)
	}
	if err := cluster.Node("n1").StartIngress(t.Context()); err != nil {
		t.Fatal(err)
	}
	do("service", "create", "-dq", "--name", "web", "--route", "shop.internal", "--replicas", "2", "--update-parallelism", "0", "--update-monitor", "100ms", "app:1")
	do("service", "update", "-q", "--monitor", "1ms", "--image", "app:2", "web")
	if err := cluster.Await(t.Context(), "web", 2); err != nil {
		t.Fatal(err)
	}
	if err := cluster.Write("web.1", warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, "a line"); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, "value")
	if err := os.WriteFile(file, []byte("a value"), 0o600); err != nil {
		t.Fatal(err)
	}
	do("service", "create", "-dq", "--name", "local", "127.0.0.1:1/app:1") // there is no registry on this port
	do("job", "run", "--name", "report", "once")
	do("schedule", "create", "report", "--cron", "@yearly", "app:1")
	do("schedule", "run", "report")
	if err := cluster.Await(t.Context(), "report-1", 1); err != nil {
		t.Fatal(err)
	}
	if err := cluster.Write("report-1.1", warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, "a line"); err != nil {
		t.Fatal(err)
	}
	do("secret", "create", "password", file)
	t.Setenv("DOCKER_CONFIG", dir)
	if err := os.WriteFile(filepath.Join(dir, "config.json"), []byte(`{"auths": {"registry.example": {"username": "ann", "password": "x"}}}`), 0o600); err != nil {
		t.Fatal(err)
	}
	do("registry", "login", "--no-check", "registry.example")
	receiver := httptest.NewServer(http.NotFoundHandler())
	defer receiver.Close()
	do("alert", "create", "--no-test", "--webhook", receiver.URL, "ops")
	do("job", "run", "--wait", "--name", "failing", "--alert", "ops", "--retries", "0", "crash")
	do("config", "create", "app.conf", file)
	do("volume", "create", "data")
	do("address", "add", "192.0.2.10")
	files := filepath.Join(dir, "compose.yaml")
	for _, version := range []string{"1", "2"} {
		if err := os.WriteFile(files, []byte("services: {web: {image: app:"+version+"}}"), 0o600); err != nil {
			t.Fatal(err)
		}
		do("stack", "deploy", "-q", "--monitor", "1ms", "-c", files, "shop")
	}
	if err := cluster.Write("shop_web.1", warrenv1.OutputStream_OUTPUT_STREAM_STDOUT, "a line"); err != nil {
		t.Fatal(err)
	}
	do("stack", "backup", "shop", "--to", t.TempDir(), "--passphrase-file", file)
	do("stack", "quota", "shop", "--tasks", "5")
	do("user", "create", "anna", "--role", "viewer", "-o", filepath.Join(dir, "anna.yaml"))
	do("context", "import", filepath.Join(dir, "anna.yaml"), "--name", "anna")
	do("cluster", "backup", backup)
	tag, image := name.MustParseReference("shop:4"), filepath.Join(dir, "shop.tar")
	if err := tarball.WriteToFile(image, tag, empty.Image); err != nil {
		t.Fatal(err)
	}
	do("image", "push", "--file", image, "shop:4")
	for _, name := range slices.Sorted(maps.Keys(shows)) {
		host, _ := os.Hostname() // the name of the manager
		args := strings.Fields(strings.NewReplacer("HOST", host, "IMAGE", image, "BACKUP", backup, "COMPOSE", files).Replace(shows[name][0]))
		line := strings.Fields(strings.TrimSuffix(name, " any"))
		for form, read := range map[string]func([]byte) ([]any, error){"json": readJSON, "yaml": readYAML} {
			out := do(slices.Concat(line, []string{"-o", form}, args)...)
			documents, err := read(out)
			if err != nil || len(documents) == 0 {
				t.Errorf("%s -o %s: %v in\n%s", name, form, err, out)
				continue
			}
			for _, key := range shows[name][1:] {
				if fields, ok := documents[0].(map[string]any); !ok || fields[key] == nil {
					t.Errorf("%s -o %s has no %s:\n%s", name, form, key, out)
				}
			}
		}
	}
}

// readJSON returns the documents in a JSON text. If a document is an array, it returns the elements
// instead of the array.
func readJSON(text []byte) ([]any, error) { return read(json.NewDecoder(bytes.NewReader(text))) }

func readYAML(text []byte) ([]any, error) { return read(yaml.NewDecoder(bytes.NewReader(text))) }

func read(from interface{ Decode(into any) error }) (all []any, err error) {
	for {
		var one any
		switch err := from.Decode(&one); {
		case errors.Is(err, io.EOF):
			return all, nil
		case err != nil:
			return nil, fmt.Errorf("after %d documents: %w", len(all), err)
		}
		if list, ok := one.([]any); ok {
			all = append(all, list...)
			continue
		}
		all = append(all, one)
	}
}
