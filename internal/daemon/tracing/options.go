package tracing

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/cuemby/warren/internal/rpc/outbound"
)

// Options define where spans are sent, and which traces are recorded.
type Options struct {
	// Endpoint is the URL of the receiver, such as http://HOST:4318 or https://HOST:4318. Spans are
	// sent to the path /v1/traces of this URL. If Endpoint is empty, no spans are recorded.
	Endpoint string
	// Headers are sent with each batch. They have the form of OTEL_EXPORTER_OTLP_HEADERS:
	// KEY=VALUE,KEY=VALUE, with %XX for special characters.
	Headers string
	// Sample is the share of traces that are recorded, from 0 to 1. It applies only to traces that
	// this program starts. Whether another trace is recorded is decided by the program that started
	// it.
	Sample float64
	// Service, Version and Host identify the program that records the spans.
	Service, Version, Host string
	// CAs returns the current private CAs that the receiver's certificate may have. It may be nil.
	CAs func() []string
}

// path is the path at which receivers accept spans:
// https://opentelemetry.io/docs/specs/otlp/#otlphttp-request.
const path = "/v1/traces"

// On reports whether the options turn tracing on.
func (o Options) On() bool { return o.Endpoint != "" }

// Validate returns an error if the options are invalid.
func (o Options) Validate() error {
	if !(o.Sample >= 0 && o.Sample <= 1) { // written so that it also refuses NaN
		return fmt.Errorf("--trace-sample %v: it must be from 0, for no traces, to 1, for all of them", o.Sample)
	}
	if !o.On() {
		return nil
	}
	if _, err := o.url(); err != nil {
		return fmt.Errorf("--trace-endpoint: %w", err)
	}
	if _, err := o.headers(); err != nil {
		return fmt.Errorf("OTEL_EXPORTER_OTLP_HEADERS: %w", err)
	}
	return nil
}

// url returns the URL to which batches are sent.
func (o Options) url() (*url.URL, error) {
	const form = "it must be http://HOST:PORT or https://HOST:PORT, such as http://127.0.0.1:4318"
	u, err := url.Parse(o.Endpoint)
	switch {
	case outbound.BrokenLogin(o.Endpoint):
		return nil, errors.New(outbound.EscapeLogin)
	case err != nil: // err contains the URL, which may have a password
		return nil, errors.New(form)
	case u.Scheme != "http" && u.Scheme != "https", u.Hostname() == "", u.Opaque != "":
		return nil, fmt.Errorf("%q: %s", outbound.RedactURL(o.Endpoint), form)
	case u.RawQuery != "" || u.Fragment != "":
		return nil, fmt.Errorf("%q: there is text after the path; %s", outbound.RedactURL(o.Endpoint), form)
	}
	u.Path = strings.TrimSuffix(strings.TrimSuffix(u.Path, "/"), path) + path
	return u, nil
}

// headers returns the headers of each batch. Its errors do not contain the values, which are
// usually secrets.
func (o Options) headers() (map[string]string, error) {
	headers := map[string]string{}
	for i, item := range strings.Split(o.Headers, ",") {
		if strings.TrimSpace(item) == "" {
			continue
		}
		key, value, is := strings.Cut(item, "=")
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		if !is || key == "" {
			return nil, fmt.Errorf("item %d: it must be KEY=VALUE", i+1)
		}
		plain, err := url.PathUnescape(value)
		if err != nil {
			return nil, fmt.Errorf("item %d, %s: each %% in the value must be followed by two hexadecimal digits", i+1, key)
		}
		headers[key] = plain
	}
	return headers, nil
}
