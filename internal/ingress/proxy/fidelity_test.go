package proxy

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// sendText sends a request as it is written, and returns the whole response.
func (in *ingress) sendText(t *testing.T, line, rest string, halfClose bool) string {
	t.Helper()
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", in.plain.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, _ = io.WriteString(conn, line+" HTTP/1.1\r\nHost: shop.test\r\nConnection: close\r\n"+rest+"\r\n")
	if halfClose {
		_ = conn.(*net.TCPConn).CloseWrite()
	}
	response, _ := io.ReadAll(conn)
	return string(response)
}

func TestProxyKeepsMeaningOfMessages(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "task", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header()["Content-Type"] = nil
		w.Header().Set("Etag", `"7"`)
		switch {
		case r.URL.Path == "/wait":
			<-r.Context().Done()
		case r.Header.Get("If-None-Match") == `"7"`:
			w.WriteHeader(http.StatusNotModified)
		default:
			fmt.Fprintf(w, "<html> %s %v", r.RequestURI, r.Trailer)
		}
	})
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", Groups: []*warrenv1.WebTaskGroup{webGroup(1, task)},
		Routes: []*warrenv1.Route{{Host: "shop.test", Path: "/app", StripPath: true, Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP}},
	}}})
	const trailers = "Transfer-Encoding: chunked\r\nTrailer: Sum, X_U\r\n\r\n1\r\na\r\n0\r\n" +
		"Sum: 1\r\nX_U: 2\r\nX-Forwarded-For: 192.0.2.1\r\n"
	for _, c := range []struct{ line, rest, want string }{
		{"GET /app%2Fx%2Fy", "", "<html> /x%2Fy "},
		{"GET /app/a[1]|%2Fb", "", "<html> /a[1]%7C%2Fb "},
		{"POST /app/", trailers, " map[Sum:[1]]"},
		{"GET /app/", "Accept-Encoding: zstd\r\nIf-None-Match: \"7-zstd\"\r\n", "Etag: \"7-zstd\"\r\nVary: Accept-Encoding"},
		{"GET /app/", "Accept-Encoding: zstd\r\nIf-None-Match: \"7\"\r\n", `Etag: "7"`},
	} {
		if got := in.sendText(t, c.line, c.rest, false); !strings.Contains(got, c.want) || strings.Contains(got, "Content-Type") {
			t.Errorf("%s: got %q, want %q and no Content-Type", c.line, got, c.want)
		}
	}
	if got := in.sendText(t, "GET /app/wait", "", true); got != "" {
		t.Errorf("a client that has closed its side got %q", got)
	}
}
