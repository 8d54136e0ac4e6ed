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
	"strings"
	"time"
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
	const longestAnswer = 1024
	answer, _ := io.ReadAll(io.LimitReader(response.Body, longestAnswer)) // only for messages
	if response.StatusCode/100 == 2 {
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
	return err
}

func refusedByStatus(status int, _ []byte) bool {
	return status == http.StatusBadRequest || status == http.StatusRequestEntityTooLarge || status == http.StatusUnprocessableEntity
}

func (w *web) stream() *stream { return nil }

func (w *web) close() { w.client.CloseIdleConnections() }
