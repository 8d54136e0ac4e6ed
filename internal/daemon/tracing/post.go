package tracing

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"time"

	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/rpc/outbound"
)

const (
	// postTimeout limits one attempt to send a batch. The spans in the batch are dropped if all
	// attempts fail. The number of attempts is `tries`.
	postTimeout = 5 * time.Second
	tries       = 3
	// firstPause is the pause between the first and the second attempt. Each further pause is twice
	// as long.
	firstPause = time.Second
	// maxAnswer limits how many bytes of a response are read.
	maxAnswer = 4 << 10
)

// poster sends batches to a receiver. It implements otlptrace.Client. OpenTelemetry's own exporter
// for HTTP depends on gRPC: see docs/design/daemons.md.
type poster struct {
	url     *url.URL
	headers map[string]string
	client  *http.Client
	pause   time.Duration
	closing context.Context // ends when the remaining spans are dropped
	giveUp  context.CancelFunc
	logger  *slog.Logger
	failing bool // logged that batches fail; no lock, as they are sent one at a time
}

func newPoster(o Options, logger *slog.Logger) (*poster, error) {
	to, err := o.url()
	if err != nil {
		return nil, err
	}
	headers, err := o.headers()
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, MaxIdleConns: 1, IdleConnTimeout: time.Minute,
		TLSHandshakeTimeout: postTimeout, ResponseHeaderTimeout: postTimeout,
	}
	client := &http.Client{Transport: transport, Timeout: postTimeout}
	if o.CAs != nil {
		client.Transport = outbound.Transport{CAs: o.CAs, Next: transport}
	}
	p := &poster{url: to, headers: headers, client: client, pause: firstPause, logger: logger}
	p.closing, p.giveUp = context.WithCancel(context.Background())
	return p, nil
}

// Start implements otlptrace.Client.
func (*poster) Start(context.Context) error { return nil }

// Stop implements otlptrace.Client.
func (p *poster) Stop(context.Context) error {
	p.client.CloseIdleConnections()
	return nil
}

// UploadTraces implements otlptrace.Client. It returns no error if it cannot send the spans,
// because the cluster must also work while the receiver is unreachable. It drops these spans, and
// logs only the first failure in a row.
func (p *poster) UploadTraces(ctx context.Context, spans []*tracev1.ResourceSpans) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(p.closing, cancel)()
	// The protocol requires an ExportTraceServiceRequest. TracesData has the same encoding, and its
	// package does not depend on gRPC.
	body, err := proto.Marshal(&tracev1.TracesData{ResourceSpans: spans})
	if err == nil {
		err = p.deliver(ctx, body)
	}
	switch {
	case err != nil && !p.failing:
		p.logger.Warn("spans are lost: is the receiver at --trace-endpoint up?", "error", err)
	case err == nil && p.failing:
		p.logger.Info("spans are received again")
	}
	p.failing = err != nil
	return nil
}

// deliver sends a batch. It retries until the receiver accepts the batch or refuses it permanently,
// or until all attempts have failed.
func (p *poster) deliver(ctx context.Context, body []byte) error {
	pause := p.pause
	for try := 1; ; try++ {
		again, err := p.post(ctx, body)
		if err == nil || !again || try == tries {
			return err
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return err
		}
		pause *= 2
	}
}

// post makes one attempt to send a batch. If the attempt fails, the result `again` reports whether
// another attempt may succeed.
func (p *poster) post(ctx context.Context, body []byte) (again bool, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.url.String(), bytes.NewReader(body))
	if err != nil {
		return false, err
	}
	for key, value := range p.headers {
		req.Header.Set(key, value)
	}
	req.Header.Set("Content-Type", "application/x-protobuf")
	res, err := p.client.Do(req)
	if err != nil {
		return true, fmt.Errorf("send spans: %w", err)
	}
	defer res.Body.Close()
	_, _ = io.Copy(io.Discard, io.LimitReader(res.Body, maxAnswer)) // so that the connection can be reused
	switch res.StatusCode {
	case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		again = true
	}
	if res.StatusCode/100 != 2 {
		return again, fmt.Errorf("send spans: %s answered with status %s", p.url.Redacted(), res.Status)
	}
	return false, nil
}
