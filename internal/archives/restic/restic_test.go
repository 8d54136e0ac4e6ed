package restic

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"unicode/utf8"
)

// connect returns the address of a proxy whose tunnel leads to a handler, and a function that closes the
// leader's end and waits for Serve.
func connect(t testing.TB, handler http.HandlerFunc) (url string, stop func()) {
	var leader, agent *Tunnel
	to := func(end **Tunnel) func([]byte) error {
		return func(data []byte) error {
			if len(data) >= 1<<20 {
				t.Errorf("a message has %d bytes", len(data))
			}
			(*end).Deliver(data)
			return nil
		}
	}
	leader, agent = NewTunnel(to(&agent)), NewTunnel(to(&leader))
	var served sync.WaitGroup
	served.Go(func() { leader.Serve(t.Context(), handler) })
	proxy, err := agent.Proxy(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(proxy)
	t.Cleanup(func() { agent.Close(); server.Close(); served.Wait() })
	return server.URL, func() { leader.Close(); served.Wait() }
}

func TestTunnelCarriesBodiesBesideStalledRequests(t *testing.T) {
	body := make([]byte, 3*windowBytes)
	rand.NewChaCha8([32]byte{}).Read(body)
	stalled := make(chan struct{})
	var ended atomic.Int32
	url, stop := connect(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stall" {
			stalled <- struct{}{}
			<-r.Context().Done()
			ended.Add(1)
			return
		}
		if r.ContentLength != int64(len(body)) {
			t.Errorf("the length is %d", r.ContentLength)
		}
		got, _ := io.ReadAll(r.Body)
		w.Write(got)
	})
	post := func(path string) []byte {
		response, err := http.Post(url+path, "", bytes.NewReader(body))
		if err != nil {
			return nil
		}
		defer response.Body.Close()
		got, _ := io.ReadAll(response.Body)
		return got
	}
	for range 4 {
		go post("/stall")
		<-stalled
	}
	var requests sync.WaitGroup
	for range maxRequests { // more than there is room for
		requests.Go(func() {
			if got := post("/echo"); !bytes.Equal(got, body) {
				t.Errorf("received %d other bytes", len(got))
			}
		})
	}
	requests.Wait()
	if stop(); ended.Load() != 4 {
		t.Errorf("Serve has waited for %d of 4 handlers", ended.Load())
	}
}

func TestServeEndsAfterGarbage(t *testing.T) {
	tunnel := NewTunnel(func([]byte) error { return nil })
	go tunnel.Deliver([]byte("GET / HTTP/1.1\r\nHost: leader\r\n\r\n"))
	tunnel.Serve(t.Context(), http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("served HTTP/1") }))
}

func TestOutputExplainsFailures(t *testing.T) {
	for output, want := range map[string]string{
		"":            "restic: killed",
		"a\nlast\n\n": "restic: killed (last)",
		`{"message_type":"exit_error","code":12,"message":"Fatal: wrong password\nmain.main"}` + "\n": "restic: wrong password",
		`{"message_type":"error","error":{"message":"read a: denied"},"item":"a"}
{"message_type":"exit_error","code":3}` + "\n": "restic has left out some files (read a: denied)",
	} {
		var o Output
		w := o.Writer()
		for _, b := range []byte(output) {
			w.Write([]byte{b})
		}
		if err := o.Err(errors.New("killed")); err.Error() != want {
			t.Errorf("got %q, want %q", err, want)
		}
	}
}

func TestOutputReportsErrorInOverlongLine(t *testing.T) {
	reported := 0
	o := Output{OnFileError: func(string, string) { reported++ }}
	io.WriteString(o.Writer(), `{"message_type":"error","item":"`+strings.Repeat("x", maxLine)+"\"}\n")
	if reported != 1 {
		t.Errorf("%d errors were reported", reported)
	}
}

func FuzzOutput(f *testing.F) {
	f.Add([]byte(`{"message_type":"exit_error","code":1,"message":"\u001b[2J"}` + "\n\xff\n"))
	f.Add([]byte(strings.Repeat("ä", maxLine) + "\n"))
	f.Fuzz(func(t *testing.T, output []byte) {
		var o Output
		o.Writer().Write(output)
		if text := o.Err(io.EOF).Error(); !utf8.ValidString(text) || len(text) > 10*maxMessage || strings.Contains(text, "\x1b") {
			t.Errorf("the error is %q", text)
		}
	})
}

func TestPathNamesRemedy(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if _, err := Path(); err == nil || !strings.Contains(err.Error(), "install the package") {
		t.Error(err)
	}
}
