package logforward_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestLongLinesHaveMarkedParts(t *testing.T) {
	line := strings.Repeat("€", 12_000)
	mark := regexp.MustCompile(`^<30>.*: \[line (\w+), part (\d+)(, end)?\] (.*)$`)
	n, r := newNode(t, nil), newReceiver(t)
	n.forward("syslog", "syslog-address=tcp://"+listen(t, "tcp", "127.0.0.1:0", r.texts('\n')).Addr().String())
	n.write(line, "short")
	for ordinal, id, joined := 1, "", ""; joined != line; ordinal++ {
		text := r.next()
		found := mark.FindStringSubmatch(text)
		if found == nil || len(text) > 8096 || !utf8.ValidString(text) {
			t.Fatalf("part %d has %d bytes: %.100q", ordinal, len(text), text)
		}
		if joined += found[4]; found[2] != strconv.Itoa(ordinal) || ordinal > 1 && found[1] != id || (found[3] != "") != (joined == line) {
			t.Fatalf("part %d: %.100q", ordinal, text)
		}
		id = found[1]
	}
	r.expect(`.*\]: short`)

	n, r = newNode(t, nil), newReceiver(t)
	n.forward("syslog", "syslog-address=tcp://"+listen(t, "tcp", "127.0.0.1:0", r.texts('\n')).Addr().String(), "syslog-max-line-size=60k")
	n.write(line)
	if got := r.next(); !strings.HasSuffix(got, "]: "+line) {
		t.Errorf("got %.100q, want the whole line", got)
	}
}

func TestSyslogFieldsAreLimited(t *testing.T) {
	n, r := newNode(t, nil), newReceiver(t)
	n.forward("syslog", "syslog-address=udp://"+r.packets(), "syslog-format=rfc5424", "tag=é "+strings.Repeat("t", 60))
	n.write("hello")
	r.expect(`<30>1 \S+ m1 __t{46} \d+ __t{30} - hello`)
}

func TestGELFOmitsBlankLines(t *testing.T) {
	n, r := newNode(t, nil), newReceiver(t)
	n.forward("gelf", "gelf-address=tcp://"+listen(t, "tcp", "127.0.0.1:0", r.texts(0)).Addr().String())
	n.write("", " \t", "\r", "\x1f", "hello")
	r.expect(`.*"short_message":"hello".*`)
}

func TestLokiLabelNames(t *testing.T) {
	n, r := newNode(t, nil), newReceiver(t)
	address := r.web(func(_ *http.Request, content []byte) int {
		var body struct {
			Streams []struct{ Stream map[string]string }
		}
		if err := json.Unmarshal(content, &body); err != nil {
			t.Error(err)
		}
		r.lines <- fmt.Sprint(body.Streams[0].Stream)
		return http.StatusNoContent
	})
	n.forward("loki", "loki-url="+address, "loki-external-labels=example.com/team-name=a/b,2fa=c,__name__=d")
	n.write("hello")
	r.expect(`map\[example_com_team_name:a/b host:m1 label_2fa:c label___name__:d source:stdout swarm_service:web task_id:0123456789abcdef\]`)
}

func TestOTLPPartialSuccess(t *testing.T) {
	n, r := newNode(t, nil), newReceiver(t)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		r.lines <- "request"
		fmt.Fprint(w, "\x0a\x0b\x08\x02\x12\x07too old") // partial_success { rejected_log_records: 2 error_message: "too old" }
	}))
	t.Cleanup(server.Close)
	n.write("one", "two", "three")
	n.forward("otlp", "otlp-endpoint="+server.URL)
	if got := <-n.problems; !strings.HasPrefix(got, "some lines are missing") || strings.Contains(got, "too old") {
		t.Errorf("problem: got %q", got)
	}
	n.store.End("task")
	n.forwarder.Wait()
	if figures := n.forwarder.Figures(); figures.Refused != 2 || len(r.lines) != 1 {
		t.Errorf("got %+v after %d requests, want two refused lines after one", figures, len(r.lines))
	}
}

// withoutAcks is a connection whose answers are lost.
type withoutAcks struct{ net.Conn }

func (withoutAcks) Write(data []byte) (int, error) { return len(data), nil }

func TestFluentdWithoutAcknowledgements(t *testing.T) {
	t.Parallel()
	start := func(option string) (*node, *receiver) {
		n, r := newNode(t, nil), newReceiver(t)
		l := listen(t, "tcp", "127.0.0.1:0", func(conn net.Conn) { r.fluentd(withoutAcks{conn}) })
		n.forward("fluentd", "fluentd-address="+l.Addr().String(), option)
		n.write("one")
		r.expect(".* one")
		n.write("two")
		return n, r
	}
	asked, _ := start("fluentd-request-ack=true")
	n, r := start("fluentd-request-ack=")
	r.expect(".* two")
	n.store.End("task")
	n.forwarder.Wait()
	if len(r.lines) > 0 {
		t.Errorf("got %q again", r.next())
	}
	if got := <-asked.problems; !strings.Contains(got, "for 8s") || !strings.Contains(got, "set fluentd-request-ack=false") {
		t.Errorf("problem: got %q", got)
	}
}

func TestLinesAboveRateWait(t *testing.T) {
	t.Parallel()
	n, r := newNode(t, nil), newReceiver(t)
	address := listen(t, "tcp", "127.0.0.1:0", r.texts('\n')).Addr().String()
	const lines = 32 * 100 // the burst, and two seconds more
	for i := range lines {
		n.write(strconv.Itoa(i))
	}
	start := time.Now()
	n.forward("syslog", "syslog-address=tcp://"+address, "max-lines-per-second=100")
	for i := range lines {
		if got := r.next(); !strings.HasSuffix(got, fmt.Sprint(": ", i)) {
			t.Fatalf("line %d: got %q", i, got)
		}
	}
	if needed := time.Since(start); needed < 1900*time.Millisecond {
		t.Errorf("all lines have arrived after %v, want 2s", needed)
	}
	if got := <-n.problems; !strings.HasPrefix(got, "writes more than 100 lines per second") {
		t.Errorf("problem: got %q", got)
	}
}
