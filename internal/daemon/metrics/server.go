package metrics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// These limits protect the daemon from slow clients and from too many requests.
const (
	scrapeTimeout = 10 * time.Second
	scrapesAtOnce = 3
	closeTimeout  = time.Second
)

// CheckAddr returns an error if the metrics server cannot listen on addr. An empty address is
// valid: then there is no server.
func CheckAddr(addr string) error {
	if addr == "" {
		return nil
	}
	_, port, err := net.SplitHostPort(addr)
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	if err != nil {
		return fmt.Errorf("--metrics-addr %q: it must be HOST:PORT, or empty for no metrics", addr)
	}
	return nil
}

// Server serves metrics over plain HTTP, at GET /metrics only.
type Server struct {
	listener net.Listener // nil if the server does not listen
	server   *http.Server
	logger   *slog.Logger
}

// Listen returns a server that listens on addr. If addr is empty, the server does not listen. If
// `optional` is set, Listen does not fail when it cannot listen, for example because another
// program uses the port. It then logs a warning, and returns a server that does not listen.
func Listen(ctx context.Context, addr string, optional bool, logger *slog.Logger) (*Server, error) {
	s := &Server{logger: logger}
	if addr == "" {
		return s, nil
	}
	var config net.ListenConfig
	l, err := config.Listen(ctx, "tcp", addr)
	switch {
	case err == nil:
		s.listener = l
		return s, nil
	case optional:
		logger.Warn("no metrics are served, because their address cannot be used: set --metrics-addr to another HOST:PORT, or to an empty value for no metrics", "error", err)
		return s, nil
	default:
		return nil, fmt.Errorf("listen on the address in --metrics-addr: %w", err)
	}
}

// Addr returns the address on which the server listens, or nil if it does not listen.
func (s *Server) Addr() net.Addr {
	if s.listener == nil {
		return nil
	}
	return s.listener.Addr()
}

// Close stops listening. After Serve has returned, Close does nothing.
func (s *Server) Close() error {
	if s.listener == nil {
		return nil
	}
	if err := s.listener.Close(); !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// Serve answers requests until ctx ends, and then stops listening.
func (s *Server) Serve(ctx context.Context, gatherer prometheus.Gatherer) {
	if s.listener == nil {
		return
	}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(gatherer, promhttp.HandlerOpts{
		ErrorLog: complaints{s.logger}, ErrorHandling: promhttp.ContinueOnError,
		MaxRequestsInFlight: scrapesAtOnce, Timeout: scrapeTimeout,
	}))
	s.server = &http.Server{
		Handler: mux, ReadHeaderTimeout: scrapeTimeout, ReadTimeout: scrapeTimeout, WriteTimeout: 2 * scrapeTimeout,
		IdleTimeout: 2 * time.Minute, MaxHeaderBytes: 8 << 10,
		ErrorLog: slog.NewLogLogger(s.logger.Handler(), slog.LevelDebug),
	}
	ended := context.AfterFunc(ctx, func() { s.shut() })
	defer ended()
	s.logger.Info("serving metrics", "addr", "http://"+s.listener.Addr().String()+"/metrics")
	if err := s.server.Serve(s.listener); !errors.Is(err, http.ErrServerClosed) {
		s.logger.Error("the metrics server has failed", "error", err)
	}
}

func (s *Server) shut() {
	bounded, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if s.server.Shutdown(bounded) != nil {
		_ = s.server.Close()
	}
}

// complaints logs the errors that the Prometheus library reports when it cannot read a metric.
type complaints struct{ logger *slog.Logger }

// Println implements promhttp.Logger.
func (c complaints) Println(v ...any) {
	c.logger.Warn("some metrics could not be read", "error", fmt.Sprint(v...))
}
