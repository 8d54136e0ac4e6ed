package logforward

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	// longestAnswer limits how much of an answer is read, and loggedAnswer how much of it is logged.
	longestAnswer, loggedAnswer = 64 << 10, 1 << 10
	// longestRetryAfter limits how long a receiver can make the agent wait.
	longestRetryAfter = 10 * time.Minute
)

// web is a sender that posts messages to a URL.
type web struct {
	client  *http.Client
	url     string
	header  http.Header
	zip     bool
	level   int // of gzip
	timeout time.Duration
	// encode returns the content of the request, or nil if there is nothing to send.
	encode func([]message) ([]byte, error)
	// refused reports whether an answer means that the receiver will never accept the content. If it is
	// nil, the status decides.
	refused func(status int, answer []byte) bool
	// accepted, if it is set, returns an error if an answer with a status of success reports a problem.
	accepted func(answer []byte) error
}

// newWeb returns a sender without encode. The proxy is that of the agent's environment, unless
// `through` is set.
func newWeb(to string, secure *tls.Config, through string) (*web, error) {
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, TLSHandshakeTimeout: connectTimeout, IdleConnTimeout: time.Minute, ForceAttemptHTTP2: true,
	}
	if through != "" {
		proxy, err := url.Parse(through)
		if err != nil {
			return nil, errors.New("the address of the proxy is wrong")
		}
		transport.Proxy = http.ProxyURL(proxy)
	}
	return &web{
		// A redirect would send passwords to an address that the user has not written.
		client: &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }},
		url:    to, header: http.Header{}, level: gzip.DefaultCompression, timeout: 30 * time.Second,
	}, nil
}

func (w *web) send(ctx context.Context, messages []message) error {
	content, err := w.encode(messages)
	if err != nil || content == nil {
		return err
	}
	if w.zip {
		content = compressed(content, "gzip", w.level)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.timeout)
	defer cancel()
	defer afterGrace(ctx, cancel)()
	request, err := http.NewRequestWithContext(limited, http.MethodPost, w.url, bytes.NewReader(content))
	if err != nil {
		return errors.New("the address of the receiver is wrong")
	}
	request.Header = w.header.Clone()
	if w.zip {
		request.Header.Set("Content-Encoding", "gzip")
	}
	response, err := w.client.Do(request)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("send to %s: %w", request.URL.Host, withoutAnswer(failed.Err)) // the URL can contain a token
	}
	if err != nil {
		return err
	}
	defer response.Body.Close()
	answer, _ := io.ReadAll(io.LimitReader(response.Body, longestAnswer)) // the status is enough
	if response.StatusCode/100 == 2 {
		if w.accepted != nil {
			return w.accepted(answer)
		}
		return nil
	}
	err = answerError{
		summary: strings.TrimSpace(fmt.Sprintf("the receiver answers with %d %s", response.StatusCode, http.StatusText(response.StatusCode))),
		answer:  string(bytes.TrimSpace(answer)),
	}
	refused := w.refused
	if refused == nil {
		refused = refusedByStatus
	}
	if refused(response.StatusCode, answer) {
		return refusedError{err}
	}
	return laterError{err, retryAfter(response.Header.Get("Retry-After"))}
}

// retryAfter returns the time in the header Retry-After: seconds or a date (RFC 9110, 10.2.3).
func retryAfter(header string) time.Duration {
	if at, err := http.ParseTime(header); err == nil {
		return min(time.Until(at), longestRetryAfter)
	}
	seconds, _ := strconv.ParseUint(header, 10, 32) // 0 if the header is missing
	return min(time.Duration(seconds)*time.Second, longestRetryAfter)
}

func refusedByStatus(status int, _ []byte) bool {
	return status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge || status == http.StatusUnprocessableEntity
}

func (w *web) stream() *stream { return nil }

func (w *web) close() { w.client.CloseIdleConnections() }
