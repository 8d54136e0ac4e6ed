package logforward_test

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tinylib/msgp/msgp"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/agent/logs"
	"github.com/cuemby/warren/internal/agent/logs/logforward"
	"github.com/cuemby/warren/internal/agent/tasks/secrets"
	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// node is a node with the output of one task.
type node struct {
	t         *testing.T
	dir       string
	store     *logs.Store
	writer    *logs.Writer
	forwarder *logforward.Forwarder
	problems  chan string // of the task, as its status has them
}

func newNode(t *testing.T, limits *warrenv1.LogOptions) *node {
	t.Helper()
	n := &node{t: t, dir: t.TempDir(), problems: make(chan string, 100)}
	n.start()
	t.Cleanup(n.stop)
	var err error
	if n.writer, err = n.store.Writer("task", limits); err != nil {
		t.Fatal(err)
	}
	return n
}

// start starts the forwarder, as a new agent does.
func (n *node) start() {
	n.t.Helper()
	var err error
	if n.store, err = logs.Open(filepath.Join(n.dir, "logs")); err != nil {
		n.t.Fatal(err)
	}
	n.startForwarder()
}

func (n *node) stop() {
	if n.writer != nil {
		n.writer.Close()
	}
	n.forwarder.Close()
}

func (n *node) forward(driver string, options ...string) {
	n.t.Helper()
	n.forwardWith("", driver, options...)
}

// forwardWith is like forward, for options that contain the secret `token`.
func (n *node) forwardWith(secret, driver string, options ...string) {
	n.t.Helper()
	value, _ := logdriver.ByName(driver)
	log := &warrenv1.LogOptions{Driver: value, Options: map[string]string{}}
	for _, option := range options {
		name, text, _ := strings.Cut(option, "=")
		log.Options[name] = text
	}
	if wrong := logdriver.Check(value, log.GetOptions()); wrong != nil {
		n.t.Fatal(wrong)
	}
	var filled map[string]string
	if secret != "" {
		filled = logdriver.Options(log.GetOptions()).Fill(func(logdriver.Placeholder) string { return secret })
	}
	if err := n.forwarder.Add("task", log, filled, logdriver.Info{
		ContainerID: "0123456789abcdef", ContainerName: "web.1", ContainerImageName: "app:1", NodeHostname: "m1", ContainerEnv: []string{"TEAM=shop"},
		ContainerLabels: map[string]string{logdriver.LabelService: "web"},
	}); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) write(lines ...string) {
	var all [][]byte
	for _, line := range lines {
		all = append(all, []byte(line))
	}
	n.writer.WriteLines(all)
}

// receiver collects the lines of a log driver.
type receiver struct {
	t     *testing.T
	lines chan string
}

func newReceiver(t *testing.T) *receiver { return &receiver{t: t, lines: make(chan string, 100_000)} }

func (r *receiver) next() string {
	r.t.Helper()
	select {
	case line := <-r.lines:
		return line
	case <-time.After(20 * time.Second):
		r.t.Fatal("no line has arrived for 20 seconds")
		return ""
	}
}

func (r *receiver) expect(patterns ...string) {
	r.t.Helper()
	for _, pattern := range patterns {
		if line := r.next(); !regexp.MustCompile("^(?:" + pattern + ")$").MatchString(line) {
			r.t.Errorf("got %q, want %s", line, pattern)
		}
	}
}

// until ignores lines before this one. On a busy machine, the receiver gets some of them again when the
// agent restarts.
func (r *receiver) until(line string) {
	r.t.Helper()
	for got := r.next(); got != line; got = r.next() {
		r.t.Logf("received again: %q", got)
	}
}

// listen passes each connection to the function serve.
func listen(t *testing.T, network, address string, serve func(net.Conn)) net.Listener {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), network, address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
	return l
}

// texts reads messages that end with a byte.
func (r *receiver) texts(end byte) func(net.Conn) {
	return func(conn net.Conn) {
		reader := bufio.NewReader(conn)
		for {
			text, err := reader.ReadString(end)
			if err != nil {
				return
			}
			r.lines <- strings.TrimSuffix(text, string(end))
		}
	}
}

// packets receives packets over UDP.
func (r *receiver) packets() string {
	conn, err := new(net.ListenConfig).ListenPacket(r.t.Context(), "udp", "127.0.0.1:0")
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { conn.Close() })
	go func() {
		buffer := make([]byte, 1<<16)
		for {
			n, _, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			if n == 0 {
				r.t.Error("got an empty packet")
			}
			r.lines <- string(buffer[:n])
		}
	}()
	return conn.LocalAddr().String()
}

// fluentd reads chunks of the forward protocol, and confirms them if the sender wants that.
func (r *receiver) fluentd(conn net.Conn) {
	in, out := msgp.NewReader(conn), msgp.NewWriter(conn)
	for {
		value, err := in.ReadIntf()
		if err != nil {
			return
		}
		chunk := value.([]any)
		for _, entry := range chunk[1].([]any) {
			fields := entry.([]any)[1].(map[string]any)
			r.lines <- fmt.Sprint(chunk[0], " ", fields["container_name"], " ", fields["source"], " ", fields["TEAM"], " ", fields["partial_ordinal"], " ", fields["log"])
		}
		if id, wanted := chunk[2].(map[string]any)["chunk"]; wanted {
			if out.WriteMapStrStr(map[string]string{"ack": id.(string)}) != nil || out.Flush() != nil {
				return
			}
		}
	}
}

// web passes the content of each request to the function `handle`, which returns a status.
func (r *receiver) web(handle func(request *http.Request, content []byte) int) string {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		var body io.Reader = request.Body
		if request.Header.Get("Content-Encoding") == "gzip" {
			unzipped, err := gzip.NewReader(body)
			if err != nil {
				r.t.Error(err)
				return
			}
			body = unzipped
		}
		content, err := io.ReadAll(body)
		if err != nil {
			r.t.Error(err)
		}
		w.WriteHeader(handle(request, content))
	}))
	r.t.Cleanup(server.Close)
	return server.URL
}

func TestSyslogFormats(t *testing.T) {
	const stamp = `[A-Z][a-z]{2} [ \d]\d \d\d:\d\d:\d\d`
	for format, want := range map[string]string{
		"":             `<30>` + stamp + ` a_tag\[\d+\]: hello`,
		"rfc3164":      `<30>` + stamp + ` m1 a_tag\[\d+\]: hello`,
		"rfc5424":      `<30>1 \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(Z|[-+]\d\d:\d\d) m1 a_tag \d+ a_tag - hello`,
		"rfc5424micro": `<30>1 \d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}(Z|[-+]\d\d:\d\d) m1 a_tag \d+ a_tag - hello`,
	} {
		t.Run(format, func(t *testing.T) {
			n, r := newNode(t, nil), newReceiver(t)
			options := []string{"syslog-address=udp://" + r.packets(), "tag=a_tag"}
			if format != "" {
				options = append(options, "syslog-format="+format)
			}
			n.forward("syslog", options...)
			n.write("", "hello")
			r.expect(want)
		})
	}
	t.Run("local socket", func(t *testing.T) {
		n, r := newNode(t, nil), newReceiver(t)
		listen(t, "unix", filepath.Join(n.dir, "log"), r.texts('\n'))
		n.forward("syslog", "syslog-address=unix://"+filepath.Join(n.dir, "log"), "syslog-facility=local1", "tag={{.ImageName}}/{{.Name}}")
		n.write("hello")
		r.expect(`<142>.* app:1/web.1\[\d+\]: hello`)
	})
}

func TestGELFMessages(t *testing.T) {
	decode := func(text string) string {
		m := map[string]any{}
		if err := json.Unmarshal([]byte(text), &m); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(m["host"], m["_container_name"], m["_TEAM"], m["level"], len(m["short_message"].(string)))
	}
	n, r := newNode(t, nil), newReceiver(t)
	n.forward("gelf", "gelf-address=tcp://"+listen(t, "tcp", "127.0.0.1:0", r.texts(0)).Addr().String(), "env=TEAM")
	n.write("hello")
	if got := decode(r.next()); got != "m1web.1shop6 5" {
		t.Error(got)
	}

	n, r = newNode(t, nil), newReceiver(t)
	n.forward("gelf", "gelf-address=udp://"+r.packets(), "gelf-compression-type=none", "env-regex=^TE")
	n.write(strings.Repeat("x", 3000))
	var text strings.Builder
	for i := range 3 {
		chunk := r.next()
		if !strings.HasPrefix(chunk, "\x1e\x0f") || int(chunk[10]) != i || chunk[11] != 3 {
			t.Fatalf("chunk %d: %q", i, chunk)
		}
		text.WriteString(chunk[12:])
	}
	if got := decode(text.String()); got != "m1web.1shop6 3000" {
		t.Error(got)
	}
}

func TestFluentdMessages(t *testing.T) {
	for _, ack := range []string{"true", "false"} {
		n, r := newNode(t, nil), newReceiver(t)
		n.forward("fluentd", "fluentd-address="+listen(t, "tcp", "127.0.0.1:0", r.fluentd).Addr().String(), "tag=docker.{{.Name}}", "env=TEAM", "fluentd-request-ack="+ack, "fluentd-sub-second-precision="+ack)
		n.write("hello", strings.Repeat("x", 20_000))
		r.expect("docker.web.1 web.1 stdout shop <nil> hello", "docker.web.1 web.1 stdout shop 1 x+", "docker.web.1 web.1 stdout shop 2 x+")
	}
}

func TestLokiStreams(t *testing.T) {
	n, r := newNode(t, nil), newReceiver(t)
	address := r.web(func(request *http.Request, content []byte) int {
		body := struct {
			Streams []struct {
				Stream map[string]string
				Values [][2]string
			}
		}{}
		if err := json.Unmarshal(content, &body); err != nil {
			t.Error(err)
		}
		for _, s := range body.Streams {
			for _, value := range s.Values {
				if strings.Contains(value[1], "refused") {
					return http.StatusBadRequest
				}
			}
		}
		for _, s := range body.Streams {
			for _, value := range s.Values {
				r.lines <- fmt.Sprint(request.Header.Get("X-Scope-OrgID"), s.Stream, value[1])
			}
		}
		return http.StatusNoContent
	})
	n.write("one", "", "refused", "two")
	n.forward("loki", "loki-url="+address+"/loki/api/v1/push", "loki-tenant-id=acme", "loki-external-labels=job=test,name={{.Name}}", "env=TEAM")
	r.expect(`acmemap\[TEAM:shop host:m1 job:test name:web.1 source:stdout swarm_service:web task_id:0123456789abcdef\]one`,
		`.* source:warren .*\[warren: lines from \S+ on are missing here: this receiver did not accept them\]`, ".*]two")
	if got := <-n.problems; !strings.HasPrefix(got, "some lines are missing at the receiver of the logs: the receiver answers with 400") {
		t.Errorf("problem: got %q", got)
	}
	n.store.End("task")
	n.forwarder.Wait()
	if figures := n.forwarder.Figures(); figures.Refused != 1 {
		t.Errorf("got %+v, want one refused line", figures)
	}
}

// A server answers 400 to everything if the URL begins with http:// but the port needs TLS, also if it has
// accepted lines before it got TLS.
func TestOutputWaitsForReceiverThatRefusesEverything(t *testing.T) {
	t.Parallel()
	n, r := newNode(t, nil), newReceiver(t)
	var corrected atomic.Bool
	address := r.web(func(_ *http.Request, content []byte) int {
		if !corrected.Load() {
			return http.StatusBadRequest
		}
		r.lines <- string(content)
		return http.StatusNoContent
	})
	corrected.Store(true)
	n.forward("loki", "loki-url="+address)
	n.write("zero")
	r.expect("(?s).*zero.*")
	corrected.Store(false)
	n.write("", "one", "two")
	if got := <-n.problems; !strings.HasPrefix(got, "cannot send") || !strings.Contains(got, "400") {
		t.Errorf("problem: got %q", got)
	}
	corrected.Store(true)
	r.expect("(?s).*one.*two.*")
	if figures := n.forwarder.Figures(); figures.Refused != 0 {
		t.Errorf("got %+v, want no refused line", figures)
	}
}

func TestSplunkEvents(t *testing.T) {
	for format, want := range map[string]string{
		"inline": `{"line":"{\\"a\\":1}","source":"stdout","tag":"0123456789ab"}`,
		"json":   `{"line":{"a":1},"source":"stdout","tag":"0123456789ab"}`,
		"raw":    `"0123456789ab {\\"a\\":1}"`,
	} {
		n, r := newNode(t, nil), newReceiver(t)
		address := r.web(func(request *http.Request, content []byte) int {
			event := struct {
				Event json.RawMessage
				Index string
			}{}
			if err := json.NewDecoder(bytes.NewReader(content)).Decode(&event); err != nil {
				t.Error(err)
			}
			r.lines <- fmt.Sprint(request.URL.Path, " ", request.Header.Get("Authorization"), " ", event.Index, " ", string(event.Event))
			return http.StatusOK
		})
		n.forward("splunk", "splunk-url="+address, "splunk-token=t", "splunk-index=main", "splunk-format="+format, "splunk-gzip=true")
		n.write(`{"a":1}`)
		r.expect("/services/collector/event/1.0 Splunk t main " + regexp.QuoteMeta(strings.ReplaceAll(want, `\\`, `\`)))
	}
}

func TestOTLPRecords(t *testing.T) {
	n, r := newNode(t, nil), newReceiver(t)
	address := r.web(func(request *http.Request, content []byte) int {
		data := new(logsv1.LogsData)
		if err := proto.Unmarshal(content, data); err != nil {
			t.Error(err)
		}
		for _, attribute := range data.GetResourceLogs()[0].GetResource().GetAttributes() {
			if attribute.GetKey() == "service.name" {
				r.lines <- fmt.Sprint(request.URL.Path, request.Header.Get("X-Key"), attribute.GetValue().GetStringValue(), data.GetResourceLogs()[0].GetScopeLogs()[0].GetLogRecords()[0].GetBody().GetStringValue())
			}
		}
		return http.StatusOK
	})
	n.forward("otlp", "otlp-endpoint="+address, "otlp-headers=X-Key=k")
	n.write("hello")
	r.expect("/v1/logskwebhello")
}

// TestNoLineLostWhenReceiverRestarts breaks connections at any time, and restarts the agent.
func TestNoLineLostWhenReceiverRestarts(t *testing.T) {
	const count = 4000
	for _, driver := range []string{"syslog", "fluentd"} {
		t.Run(driver, func(t *testing.T) {
			t.Parallel()
			n, r := newNode(t, nil), newReceiver(t)
			var mu sync.Mutex
			var open []net.Conn
			serve := r.texts('\n')
			if driver == "fluentd" {
				serve = r.fluentd
			}
			track := func(conn net.Conn) {
				mu.Lock()
				open = append(open, conn)
				mu.Unlock()
				serve(conn)
			}
			l := listen(t, "tcp", "127.0.0.1:0", track)
			address := l.Addr().String()
			if driver == "syslog" {
				n.forward(driver, "syslog-address=tcp://"+address)
			} else {
				n.forward(driver, "fluentd-address="+address)
			}
			go func() {
				for i := range count {
					n.write(fmt.Sprintf("line %d.", i))
					if i%100 == 0 {
						time.Sleep(10 * time.Millisecond) // spread the output over the breaks
					}
				}
			}()
			seen := map[string]bool{}
			for breaks := 0; len(seen) < count; {
				line := r.next()
				seen[line[strings.LastIndex(line, "line "):]] = true
				if len(seen)%1000 != 500 || breaks > len(seen)/1000 {
					continue
				}
				if breaks++; breaks == 2 {
					n.forwarder.Close()
					n.startForwarder()
				}
				l.Close()
				mu.Lock()
				for _, conn := range open {
					conn.(*net.TCPConn).SetLinger(0)
					conn.Close()
				}
				mu.Unlock()
				l = listen(t, "tcp", address, track)
			}
			n.store.End("task")
			n.forwarder.Wait()
			if left, err := os.ReadDir(filepath.Join(n.dir, "forward")); err != nil || len(left) > 0 {
				t.Errorf("the record of complete output remains: %v, %v", left, err)
			}
		})
	}
}

// startForwarder starts another forwarder with the same output.
func (n *node) startForwarder() {
	logger := slog.New(slog.NewTextHandler(n.t.Output(), nil))
	values, err := secrets.OpenFiles(secrets.FilesOptions{Dir: filepath.Join(n.dir, "secrets"), OnDisk: true, Logger: logger})
	if err != nil {
		n.t.Fatal(err)
	}
	if n.forwarder, err = logforward.Start(n.t.Context(), logforward.Options{
		Dir: filepath.Join(n.dir, "forward"), Output: n.store, Secrets: values, Logger: logger,
	}); err != nil {
		n.t.Fatal(err)
	}
	n.forwarder.Report(func(_, problem string) { n.problems <- problem })
}

func TestReceiverLearnsOfDeletedOutput(t *testing.T) {
	n, r := newNode(t, &warrenv1.LogOptions{MaxSizeBytes: 1000, MaxFiles: 2}), newReceiver(t)
	l := listen(t, "tcp", "127.0.0.1:0", r.texts('\n'))
	address := l.Addr().String()
	n.forward("syslog", "syslog-address=tcp://"+address)
	n.write("first")
	r.expect(".*: first")
	n.forwarder.Close()
	for i := range 100 {
		n.write(fmt.Sprintf("line %d", i))
	}
	n.startForwarder()
	r.expect(`<27>.*\[warren: output from \S+Z to \S+Z is missing here: the node deleted it before this receiver could be reached\]`)
	for line := ""; !strings.HasSuffix(line, "line 99"); {
		line = r.next()
	}
	n.store.End("task")
	n.forwarder.Wait()
	if figures := n.forwarder.Figures(); figures.Deleted == 0 {
		t.Errorf("got %+v, want deleted files", figures)
	}
}

// TestReceiverThatWasNeverReached checks what users see while a receiver is away, and what the receiver
// gets later.
func TestReceiverThatWasNeverReached(t *testing.T) {
	t.Parallel()
	n, r := newNode(t, &warrenv1.LogOptions{MaxSizeBytes: 1000, MaxFiles: 2}), newReceiver(t)
	l := listen(t, "tcp", "127.0.0.1:0", r.texts('\n'))
	address := l.Addr().String()
	l.Close()
	n.forward("syslog", "syslog-address=tcp://"+address)
	n.write("line 0")
	if got := <-n.problems; !strings.HasPrefix(got, "cannot send the output to its receiver: ") || !strings.Contains(got, "refused") || strings.Contains(got, "lost") {
		t.Errorf("problem: got %q", got)
	}
	if figures := n.forwarder.Figures(); figures.Waiting != 1 {
		t.Errorf("got %+v, want one task that waits", figures)
	}
	for i := range 100 {
		n.write(fmt.Sprintf("line %d", i))
	}
	if got := <-n.problems; !strings.HasSuffix(got, "; the oldest output is lost, because the task's log files are full") {
		t.Errorf("problem after files were deleted: got %q", got)
	}
	listen(t, "tcp", address, r.texts('\n'))
	r.expect(`<27>.*\[warren: output before \S+Z is missing here: the node deleted it before this receiver could be reached\]`)
	for line := ""; !strings.HasSuffix(line, "line 99"); {
		line = r.next()
	}
	if got := <-n.problems; !strings.HasPrefix(got, "some lines are missing") {
		t.Errorf("problem after the receiver is back: got %q", got)
	}
}

func TestSecretInOptions(t *testing.T) {
	t.Parallel()
	n, r := newNode(t, nil), newReceiver(t)
	address := r.web(func(request *http.Request, content []byte) int {
		for events := json.NewDecoder(bytes.NewReader(content)); events.More(); {
			event := struct{ Event struct{ Line string } }{}
			if err := events.Decode(&event); err != nil {
				t.Error(err)
				break
			}
			r.lines <- request.Header.Get("Authorization") + " " + event.Event.Line
		}
		return http.StatusOK
	})
	n.forwardWith("hidden", "splunk", "splunk-url="+address, `splunk-token={{secret "token"}}`)
	n.write("one")
	r.until("Splunk hidden one")
	n.forwarder.Close()
	records, err := filepath.Glob(filepath.Join(n.dir, "forward", "*"))
	if err != nil || len(records) != 1 {
		t.Fatalf("got the records %v, %v", records, err)
	}
	if text, err := os.ReadFile(records[0]); err != nil || bytes.Contains(text, []byte("hidden")) {
		t.Errorf("the record contains the secret: %s, %v", text, err)
	}
	n.startForwarder()
	n.write("two")
	r.until("Splunk hidden two")

	n.forwarder.Close() // the machine reboots, and loses the values in memory
	if err := os.RemoveAll(filepath.Join(n.dir, "secrets")); err != nil {
		t.Fatal(err)
	}
	n.problems = make(chan string, 100)
	n.startForwarder()
	n.write("three")
	for got := ""; got == ""; {
		if got = <-n.problems; got != "" && !strings.Contains(got, "secrets") {
			t.Errorf("problem after a reboot: got %q", got)
		}
	}
	n.forwardWith("new", "splunk", "splunk-url="+address, `splunk-token={{secret "token"}}`)
	r.until("Splunk new three")
}

func TestForgetWhenNodeLeaves(t *testing.T) {
	t.Parallel()
	n := newNode(t, nil)
	n.forwardWith("hidden", "splunk", "splunk-url=http://127.0.0.1:1", `splunk-token={{secret "token"}}`)
	n.write("one")
	n.forwarder.Forget()
	if left, err := os.ReadDir(filepath.Join(n.dir, "forward")); err != nil || len(left) > 0 {
		t.Errorf("got the records %v, %v, want none", left, err)
	}
	if _, err := os.Stat(filepath.Join(n.dir, "secrets")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the folder with the secrets: got %v, want none", err)
	}
}

func TestSyslogOverTLS(t *testing.T) {
	t.Parallel()
	server := httptest.NewTLSServer(nil) // it has a certificate for 127.0.0.1
	t.Cleanup(server.Close)
	authority := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	path := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(path, authority, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, secret, option string
		refused              bool
	}{
		{"authority in a file", "", "syslog-tls-ca-cert=" + path, false},
		{"authority in a secret", string(authority), `syslog-tls-ca-cert={{secret "ca"}}`, false},
		{"no verification", "", "syslog-tls-skip-verify=true", false},
		{"unknown authority", "", "syslog-tls-skip-verify=false", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			n, r := newNode(t, nil), newReceiver(t)
			l := listen(t, "tcp", "127.0.0.1:0", func(conn net.Conn) {
				in := bufio.NewReader(tls.Server(conn, &tls.Config{Certificates: server.TLS.Certificates}))
				for {
					length, err := in.ReadString(' ')
					if err != nil {
						return
					}
					size, err := strconv.Atoi(strings.TrimSpace(length))
					if err != nil {
						t.Errorf("the length of a message is %q", length)
						return
					}
					text := make([]byte, size)
					if _, err := io.ReadFull(in, text); err != nil {
						return
					}
					r.lines <- string(text)
				}
			})
			n.forwardWith(c.secret, "syslog", "syslog-address=tcp+tls://"+l.Addr().String(), "syslog-format=rfc5424", c.option)
			n.write("one", "two")
			if !c.refused {
				r.expect("<30>1 .* one", "<30>1 .* two")
			} else if got := <-n.problems; !strings.Contains(got, "unknown authority") {
				t.Errorf("got the problem %q, want an unknown authority", got)
			}
		})
	}
}
