package logforward_test

import (
	"bufio"
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// collector starts a receiver of the OpenTelemetry Collector (testdata/collector), and returns its address.
func (r *receiver) collector(protocol string) string {
	r.t.Helper()
	// This builds the program if Go's build cache does not have it.
	build := exec.CommandContext(r.t.Context(), "go", "tool", "-n", "collector")
	build.Dir, build.Stderr = filepath.Join("testdata", "collector"), r.t.Output()
	build.Env = append(os.Environ(), "CGO_ENABLED=0") // uses the packages that are compiled already
	program, err := build.Output()
	if err != nil {
		r.t.Fatalf("build the collector: %v", err)
	}
	// Other tests use 127.0.0.1, so they cannot take the port before the collector does.
	free := listen(r.t, "tcp", "127.0.0.3:0", func(net.Conn) {})
	free.Close()
	server := exec.CommandContext(r.t.Context(), string(bytes.TrimSpace(program)), protocol, free.Addr().String())
	server.Stderr = r.t.Output()
	out, err := server.StdoutPipe()
	if err != nil {
		r.t.Fatal(err)
	}
	if err := server.Start(); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = server.Wait() }) // the end of the test has killed it
	go func() {
		lines := bufio.NewScanner(out)
		lines.Buffer(nil, 1<<20)
		for lines.Scan() {
			r.lines <- lines.Text()
		}
	}()
	r.expect("ready")
	return free.Addr().String()
}

func TestCollectorOverOTLP(t *testing.T) {
	n, r := newNode(t, nil), newReceiver(t)
	n.forward("otlp", "otlp-endpoint=http://"+r.collector("otlp"), "otlp-headers=X-Key=Basic%20a+b%3D")
	n.write("hello \xff", strings.Repeat("x", 100_000))
	r.expect(`Basic a\+b=\|\|hello \x{FFFD}`)
	if _, got, _ := strings.Cut(r.next(), "||"); len(got) != 100_000 {
		t.Errorf("got %d bytes of a long line, want it in one record", len(got))
	}

	start := time.Now()
	n.write("busy")
	r.expect(`.*\|busy`)
	if waited := time.Since(start); waited < 2*time.Second {
		t.Errorf("the second try came after %v, but the receiver asked for 2s", waited)
	}

	n.write("refused", "accepted")
	r.expect(`.*\|\[warren: lines from .* are missing here.*`, `.*\|accepted`)
	if got := <-n.problems; !strings.HasPrefix(got, "some lines are missing") {
		t.Errorf("problem: got %q", got)
	}
}

func TestCollectorOverFluentd(t *testing.T) {
	for option, want := range map[string]string{"container-name=": `web\.1`, "container-name=docker": `/web\.1\.0123456789abcdef`} {
		n, r := newNode(t, nil), newReceiver(t)
		n.forward("fluentd", "fluentd-address="+r.collector("fluentd"), "fluentd-request-ack=true", option)
		for _, line := range []string{"one", "two"} { // the second chunk follows the acknowledgement of the first
			n.write(line)
			r.expect(`\|` + want + `\|` + line)
		}
	}
}
