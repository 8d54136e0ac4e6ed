package registryhosts

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// writeHelper installs a shell script as the credential helper docker-credential-test. The script
// finds the name of the registry in the variable $server.
func writeHelper(t *testing.T, script string) {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	script = "#!/bin/sh\nread -r server\n[ \"$1\" = get ] || exit 1\n" + script
	if err := os.WriteFile(filepath.Join(dir, "docker-credential-test"), []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
}

func writeConfig(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), ".docker", "config.json")
	if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const notFound = "echo 'credentials not found in native keychain'; exit 1"

func TestRegistryLogin(t *testing.T) {
	writeHelper(t, `case $server in
helped.example|https://stored.example/v1/|https://index.docker.io/v1/) echo '{"Username":"u","Secret":"s-'$server'"}';;
token.example) echo '{"Username":"<token>","Secret":"t"}';;
*) `+notFound+`;;
esac`)
	config := writeConfig(t, `{
		"auths": {
			"https://index.docker.io/v1/access-token": {"auth": "bm86bm8="},
			"plain.example:5000": {"username": "a", "password": "b"},
			"https://slash.example/": {"auth": "eDp5"},
			"path.example/v1/": {"auth": "eDp5"},
			"http://port.example:5000/v2/": {"auth": "eDp5"},
			"https://both.example/": {"auth": "eDp6"},
			"both.example": {"auth": "eDp5"},
			"identity.example": {"auth": "eDp5", "identitytoken": "refresh"},
			"broken.example": {"auth": "%%%"},
			"https://stored.example/v1/": {},
			"helped.example": {}
		},
		"credHelpers": {"https://helped.example": "test", "token.example": "test", "gone.example": "missing"},
		"credsStore": "test"
	}`)
	for _, test := range []struct {
		host, user, secret string
		fails              bool
	}{
		{host: "registry-1.docker.io", user: "u", secret: "s-https://index.docker.io/v1/"},
		{host: "plain.example:5000", user: "a", secret: "b"},
		{host: "plain.example"},
		{host: "slash.example", user: "x", secret: "y"},
		{host: "path.example", user: "x", secret: "y"},
		{host: "port.example:5000", user: "x", secret: "y"},
		{host: "port.example"},
		{host: "both.example", user: "x", secret: "y"},
		{host: "identity.example", secret: "refresh"},
		{host: "stored.example", user: "u", secret: "s-https://stored.example/v1/"},
		{host: "helped.example", user: "u", secret: "s-helped.example"},
		{host: "token.example", secret: "t"},
		{host: "unknown.example"},
		{host: "broken.example", fails: true},
		{host: "gone.example", fails: true},
	} {
		user, secret, err := Login(t.Context(), config, test.host)
		if user != test.user || secret != test.secret || (err != nil) != test.fails {
			t.Errorf("%s: %q %q %v", test.host, user, secret, err)
		}
	}
	if user, secret, err := Login(t.Context(), filepath.Join(t.TempDir(), "none"), "x"); user != "" || secret != "" || err != nil {
		t.Errorf("a missing file: %q %q %v", user, secret, err)
	}
}

// Credential helpers such as docker-credential-pass need the variable HOME, which systemd does not
// set for services.
func TestCredentialHelperGetsHomeVariable(t *testing.T) {
	writeHelper(t, `echo '{"Username":"u","Secret":"'$HOME'"}'`)
	config := writeConfig(t, `{"credsStore": "test"}`)
	t.Setenv("HOME", "")
	if _, home, err := Login(t.Context(), config, "registry.example"); home != filepath.Dir(filepath.Dir(config)) || err != nil {
		t.Errorf("got home %q, %v", home, err)
	}
	t.Setenv("HOME", "/home/chosen")
	if _, home, err := Login(t.Context(), config, "registry.example"); home != "/home/chosen" || err != nil {
		t.Errorf("got home %q, %v", home, err)
	}
}

// timeout is a context whose deadline passes when the test closes the channel.
type timeout chan struct{}

func (c timeout) Deadline() (time.Time, bool) { return time.Time{}, false }
func (c timeout) Done() <-chan struct{}       { return c }
func (c timeout) Value(any) any               { return nil }

func (c timeout) Err() error {
	select {
	case <-c:
		return context.DeadlineExceeded
	default:
		return nil
	}
}

func TestCredentialHelperKilledAfterTimeout(t *testing.T) {
	// The helper's child keeps a named pipe open for as long as it runs.
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := exec.CommandContext(t.Context(), "mkfifo", pipe).Run(); err != nil {
		t.Fatal(err)
	}
	writeHelper(t, "(sleep 60; echo survived) >'"+pipe+"' & wait")
	ctx, ended := make(timeout), make(chan error, 1)
	go func() {
		child, _ := os.Open(pipe) // waits until the child runs
		defer child.Close()
		close(ctx)
		text, err := io.ReadAll(child)
		if len(text) > 0 {
			err = errors.New("it was not killed")
		}
		ended <- err
	}()
	_, _, err := Login(ctx, writeConfig(t, `{"credsStore": "test"}`), "registry.example")
	if err == nil || !strings.Contains(err.Error(), "docker-credential-test did not answer in time") {
		t.Fatalf("got %v", err)
	}
	if err := <-ended; err != nil {
		t.Errorf("the helper's child: %v", err)
	}
}

func TestCredentialHelperErrorHidesSecret(t *testing.T) {
	writeHelper(t, `echo '{"Username":"u","Secret":"hunter2"}'; echo 'cannot lock the keychain' >&2; exit 3`)
	_, _, err := Login(t.Context(), writeConfig(t, `{"credsStore": "test"}`), "registry.example")
	if text := fmt.Sprint(err); strings.Contains(text, "hunter2") || !strings.Contains(text, "cannot lock the keychain") {
		t.Errorf("got %v", err)
	}
}
