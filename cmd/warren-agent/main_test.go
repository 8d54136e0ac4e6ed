package main

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/daemon/daemonflags/daemonflagstest"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func parse(t *testing.T, args ...string) (*flags, error) {
	t.Helper()
	var f flags
	return &f, program().Parse(&f, args, io.Discard)
}

func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "agent.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestAgentFlagOverridesEnvironmentAndFile(t *testing.T) {
	path := file(t, "manager: [127.0.0.1:1, 127.0.0.1:2]\nlabel: {zone: a}\nreserve-memory: 512m\nhostname: file\nlog-level: debug\nsnapshotter: file\n")
	t.Setenv("WARREN_AGENT_HOSTNAME", "environment")
	t.Setenv("WARREN_AGENT_SNAPSHOTTER", "environment")
	f, err := parse(t, "--config", path, "--snapshotter", "flag")
	if err != nil {
		t.Fatal(err)
	}
	if len(f.Manager) != 2 || f.Label["zone"] != "a" || f.ReserveMemory != 512<<20 || f.LogLevel != "debug" ||
		f.Hostname != "environment" || f.Snapshotter != "flag" {
		t.Errorf("parsed %+v", f)
	}
}

func TestAgentRefusesInvalidSettings(t *testing.T) {
	worker := tokens.Join{Digest: strings.Repeat("a", 52), Role: warrenv1.Role_ROLE_AGENT, Secret: make([]byte, tokens.JoinSecretBytes)}
	manager := worker
	manager.Role = warrenv1.Role_ROLE_MANAGER
	for name, c := range map[string]struct {
		args []string
		want string
	}{
		"no such port":          {[]string{"--manager", "localhost:99999"}, "it must be HOST:PORT"},
		"hostname with a space": {[]string{"--manager", "localhost:1", "--hostname", "a b"}, "--hostname"},
		"label without a key":   {[]string{"--manager", "localhost:1", "--label", "=v"}, "--label"},
		"namespace":             {[]string{"--manager", "localhost:1", "--containerd-namespace", "a b"}, "--containerd-namespace"},
		"relative cgroup":       {[]string{"--manager", "localhost:1", "--cgroup-parent", "/../x"}, "--cgroup-parent"},
		"too large":             {[]string{"--manager", "localhost:1", "--reserve-memory", "1e99"}, "not a size"},
		"no port":               {[]string{"--manager", "10.0.0.1"}, "it must be HOST:PORT"},
		"no manager":            {[]string{"--join-token", worker.String()}, "set --manager HOST:PORT"},
		"not a token":           {[]string{"--manager", "10.0.0.1:1", "--join-token", "secret"}, "the text is not a join token"},
		"token for a manager":   {[]string{"--manager", "10.0.0.1:1", "--join-token", manager.String()}, "this join token is for managers"},
		"two tokens":            {[]string{"--manager", "10.0.0.1:1", "--join-token", worker.String(), "--join-token-file", "f"}, "use only one of them"},
		"unknown key":           {[]string{"--config", file(t, "managers: []")}, `unknown key "managers"`},
		"missing file":          {[]string{"--config", "/nowhere.yaml"}, "/nowhere.yaml"},
		"not a size":            {[]string{"--manager", "localhost:1", "--reserve-memory", "much"}, "not a size"},
		"no parallel starts":    {[]string{"--manager", "localhost:1", "--max-parallel-starts", "0"}, "at least 1"},
	} {
		if _, err := parse(t, c.args...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want an error with %q", name, err, c.want)
		}
	}
	for _, args := range [][]string{nil, {"--manager", "10.0.0.1:1"}, {"--manager", "10.0.0.1:1", "--join-token", worker.String()}} {
		if _, err := parse(t, args...); err != nil {
			t.Errorf("%q: %v", args, err)
		}
	}
}

func TestAgentJoinTokenFromSystemdCredential(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "join-token")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CREDENTIALS_DIRECTORY", dir)
	for want, args := range map[string][]string{
		path: {"--manager", "10.0.0.1:1"},
		"/f": {"--manager", "10.0.0.1:1", "--join-token-file", "/f"},
		"":   nil, // no manager to join
	} {
		f, err := parse(t, args...)
		if err != nil {
			t.Fatal(err)
		}
		if got := f.agent(nil).JoinTokenFile; got != want {
			t.Errorf("%q: got %q, want %q", args, got, want)
		}
	}
}

func TestAgentExitCodes(t *testing.T) {
	for name, c := range map[string]struct {
		args []string
		want int
	}{
		"help":    {[]string{"--help"}, exitDone},
		"version": {[]string{"--version"}, exitDone},
		"usage":   {[]string{"--no-such-flag"}, exitUsage},

		"check":                         {[]string{"config", "check", "--config", file(t, "log-level: debug")}, exitDone},
		"config check with an error":    {[]string{"config", "check", "--config", file(t, "log-level: loud")}, exitUsage},
		"config check with an argument": {[]string{"config", "chekc"}, exitUsage},
		"end-tasks with an argument":    {[]string{"end-tasks", "now"}, exitUsage},

		"wireguard help":                   {[]string{"wireguard", "--help"}, exitDone},
		"wireguard with an unknown flag":   {[]string{"wireguard", "--data-dir", "/d"}, exitUsage},
		"wireguard with an argument":       {[]string{"wireguard", "wg0"}, exitUsage},
		"wireguard with an invalid size":   {[]string{"wireguard", "--memory-limit", "much"}, exitUsage},
		"wireguard without a socket":       {[]string{"wireguard"}, exitFailed},
		"wireguard with an invalid socket": {[]string{"wireguard", "--socket", "/proc/nowhere/s"}, exitFailed},
	} {
		var out, errs bytes.Buffer
		if got := run(c.args, &out, &errs); got != c.want {
			t.Errorf("%s: exit code %d, want %d: %s%s", name, got, c.want, &out, &errs)
		}
	}
}

func TestPackagedAgentConfigurationContainsDefaults(t *testing.T) {
	daemonflagstest.CheckConffile[flags](t, program(), run)
}
