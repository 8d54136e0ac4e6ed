package prober

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// bodyLimit is how many bytes of a body are read and matched.
	bodyLimit = 64 << 10
	// answerLimit is how many bytes of an answer are read in total. The headers may be as long as
	// the body.
	answerLimit = 2 * bodyLimit
	// excerptSize limits how many bytes of a body are part of a message.
	excerptSize = 512
	// maxInterim limits how many interim answers (1xx) are read before the final answer.
	maxInterim = 5

	userAgent = "warren-agent"
)

// httpProbe succeeds if the answer's status and body are as expected. It does not use
// http.Transport, which keeps two goroutines and two buffers for each connection: a probe needs
// only one request on one connection.
type httpProbe struct {
	port       uint16
	method     string
	target     *url.URL // path and query
	header     http.Header
	host       string // for the Host header; if empty, the program's address
	status     []statusRange
	body       *regexp.Regexp
	tls        *tls.Config // nil without TLS
	serverName string
}

type statusRange struct{ first, last int }

func compileHTTP(h *warrenv1.HttpProbe) (*httpProbe, error) {
	p := &httpProbe{
		port: uint16(h.GetPort()), method: cmp.Or(h.GetMethod(), http.MethodGet),
		header: http.Header{"User-Agent": {userAgent}, "Accept": {"*/*"}}, serverName: h.GetServerName(),
	}
	var err error
	if p.target, err = url.ParseRequestURI(cmp.Or(h.GetPath(), "/")); err != nil {
		return nil, fmt.Errorf("health.http.path: %w", errors.Unwrap(err))
	}
	given := http.Header{}
	for _, line := range h.GetHeaders() {
		name, value, found := strings.Cut(line, ":")
		if !found {
			return nil, fmt.Errorf("health.http.headers: %q is not NAME: VALUE", line)
		}
		value = strings.TrimSpace(value)
		if strings.EqualFold(name, "Host") {
			p.host = value
			continue
		}
		given.Add(name, value)
	}
	maps.Copy(p.header, given)
	if p.status, err = parseStatus(cmp.Or(h.GetStatus(), "200-399")); err != nil {
		return nil, err
	}
	if h.GetBody() != "" {
		if p.body, err = regexp.Compile(h.GetBody()); err != nil { // the managers limit the size of new patterns
			return nil, fmt.Errorf("health.http.body: %w", err)
		}
	}
	if h.GetTls() {
		p.tls = &tls.Config{InsecureSkipVerify: h.GetTlsSkipVerify()}
	}
	return p, nil
}

// parseStatus parses expected statuses, such as 200, 200-299 or 200,204,300-399.
func parseStatus(text string) ([]statusRange, error) {
	var ranges []statusRange
	for part := range strings.SplitSeq(text, ",") {
		from, to, isRange := strings.Cut(part, "-")
		if !isRange {
			to = from
		}
		first, err1 := strconv.Atoi(from)
		last, err2 := strconv.Atoi(to)
		if err1 != nil || err2 != nil || first > last {
			return nil, fmt.Errorf("health.http.status: %q is neither an HTTP status nor a range such as 200-299", part)
		}
		ranges = append(ranges, statusRange{first, last})
	}
	return ranges, nil
}

func (*httpProbe) kind() string { return "http" }

func (h *httpProbe) run(ctx context.Context, p *Prober, at Target, timeout time.Duration, _ func()) Result {
	what := h.method + " " + h.url(at)
	conn, err := p.dial(ctx, at, h.port)
	if err != nil {
		return connectResult(what, err, timeout)
	}
	// Close the connection if the watch ends, to stop waiting for the answer.
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	defer conn.Close()
	problem, err := h.ask(ctx, conn)
	if err == nil && problem == "" {
		return Succeeded()
	}
	if err != nil {
		if ctx.Err() != nil {
			err = ctx.Err()
		}
		what += texts.WithPrefix(": ", problem)
		problem = describeError(err, timeout)
	}
	return Failed(what + ": " + problem)
}

// url returns the page's address for people. It contains the address of the connection, not the
// Host header.
func (h *httpProbe) url(at Target) string {
	scheme := "http://"
	if h.tls != nil {
		scheme = "https://"
	}
	return scheme + at.address(h.port) + h.target.RequestURI()
}

// ask sends the request and checks the answer. If the answer is not as expected, the result
// `problem` describes what is wrong. If ask returns an error, `problem` may name the step that
// failed. If both results are empty, the probe has succeeded.
func (h *httpProbe) ask(ctx context.Context, conn net.Conn) (problem string, err error) {
	host := cmp.Or(h.host, conn.RemoteAddr().String())
	if h.tls != nil {
		config := h.tls.Clone()
		config.ServerName = cmp.Or(h.serverName, withoutPort(host))
		secured := tls.Client(conn, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			return "TLS handshake", err
		}
		conn = secured
	}
	request := &http.Request{Method: h.method, URL: h.target, Host: host, Header: h.header, ProtoMajor: 1, ProtoMinor: 1, Close: true}
	if err := request.Write(conn); err != nil {
		return "", err
	}
	limited := &io.LimitedReader{R: conn, N: answerLimit}
	response, err := readAnswer(bufio.NewReaderSize(limited, 2<<10), request)
	if err != nil {
		if limited.N == 0 {
			err = fmt.Errorf("the answer's headers are longer than %d KiB", answerLimit>>10)
		}
		return "", err
	}
	defer response.Body.Close()
	if !h.expects(response.StatusCode) {
		// Ignore an error: part of the body is enough for the message.
		start, _ := io.ReadAll(io.LimitReader(response.Body, excerptSize))
		return fmt.Sprintf("status %d", response.StatusCode) + texts.WithPrefix(": ", texts.Shorten(clean(string(start)), excerptSize)), nil
	}
	if h.body == nil && (response.ContentLength < 0 || response.ContentLength > bodyLimit) {
		return "", nil // the body may never end
	}
	// Read a short body even if the check does not test the body: some servers log an error if the
	// client closes the connection early.
	body, err := io.ReadAll(io.LimitReader(response.Body, bodyLimit))
	if err != nil {
		return fmt.Sprintf("status %d, but its body does not come to an end", response.StatusCode), err
	}
	if h.body != nil && !h.body.Match(body) {
		return fmt.Sprintf("status %d, but its body does not match %s", response.StatusCode, h.body) + texts.WithPrefix(": ", texts.Shorten(clean(string(body)), excerptSize)), nil
	}
	return "", nil
}

// readAnswer skips interim answers and returns the final one.
func readAnswer(r *bufio.Reader, request *http.Request) (*http.Response, error) {
	for range maxInterim {
		response, err := http.ReadResponse(r, request)
		if err != nil {
			return nil, err
		}
		if response.StatusCode >= http.StatusOK || response.StatusCode == http.StatusSwitchingProtocols {
			return response, nil
		}
		response.Body.Close()
	}
	return nil, errors.New("the program has sent only interim answers (1xx)")
}

func (h *httpProbe) expects(status int) bool {
	for _, r := range h.status {
		if r.first <= status && status <= r.last {
			return true
		}
	}
	return false
}

func withoutPort(host string) string {
	if name, _, err := net.SplitHostPort(host); err == nil {
		return name
	}
	return strings.Trim(host, "[]")
}
