package newerimages

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/google/go-containerregistry/pkg/registry"
)

// realRegistry starts Debian's docker-registry if it is installed, and otherwise a registry in this process.
func realRegistry(t *testing.T) http.Handler {
	t.Helper()
	program, err := exec.LookPath("docker-registry")
	if err != nil {
		return registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	}
	dir := t.TempDir()
	config := filepath.Join(dir, "config.yml")
	settings := fmt.Sprintf("version: 0.1\nstorage: {filesystem: {rootdirectory: %q}, delete: {enabled: true}}\nhttp: {addr: '127.0.0.1:0'}\n", dir)
	if err := os.WriteFile(config, []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	command := exec.CommandContext(t.Context(), program, "serve", config)
	logs, err := command.StderrPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = command.Wait() }) // the end of the test has killed it
	listening := regexp.MustCompile(`listening on (127\.0\.0\.1:[0-9]+)`)
	for lines := bufio.NewScanner(logs); lines.Scan(); {
		if address := listening.FindStringSubmatch(lines.Text()); address != nil {
			go func() { _, _ = io.Copy(io.Discard, logs) }()
			t.Log("the registry is", program)
			return httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: address[1]})
		}
	}
	t.Fatal("docker-registry has ended without listening")
	return nil
}
