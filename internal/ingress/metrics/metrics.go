package metrics

import (
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	shared "github.com/cuemby/warren/internal/daemon/metrics"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Sources are the functions that are called at each scrape.
type Sources struct {
	// Connected reports whether there is a session with the agent.
	Connected func() bool
	// DroppedLines returns how many lines of access logs were dropped.
	DroppedLines func() uint64
}

// Metrics has the metrics of warren-ingress. It is safe for concurrent use.
type Metrics struct {
	registry *prometheus.Registry

	requests *prometheus.CounterVec
	seconds  *prometheus.HistogramVec
	inFlight prometheus.Gauge

	mu           sync.Mutex
	certificates map[string]certificate // by host
}

type certificate struct {
	expires  time.Time
	lifetime time.Duration // in total
}

// New returns the metrics that count requests. The method Ask adds the metrics whose values are read
// at each scrape.
func New() *Metrics {
	m := &Metrics{
		registry: shared.NewRegistry(),
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_ingress_requests_total", Help: "Requests by service, host and path of the route, and HTTP status. Service and host are empty if no route matched.",
		}, []string{"service", "host", "path", "code"}),
		seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "warren_ingress_request_seconds", Help: "Duration of requests, from the first byte of the request to the last one of the response. " +
				"WebSockets, other upgraded connections and event streams are not included, because they stay open as long as the client wants.",
			Buckets: []float64{0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30},
		}, []string{"service", "host", "path"}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "warren_ingress_requests_in_flight", Help: "Requests that are running now, including WebSockets.",
		}),
		certificates: map[string]certificate{},
	}
	m.registry.MustRegister(m.requests, m.seconds, m.inFlight)
	return m
}

// Ask adds the metrics whose values are read from the sources at each scrape. Call it once.
func (m *Metrics) Ask(s Sources) {
	m.registry.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "warren_ingress_agent_connected", Help: "1 if warren-ingress is connected to the agent on its machine, otherwise 0. Without the agent, it serves the last known routes.",
		}, func() float64 {
			if s.Connected() {
				return 1
			}
			return 0
		}),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "warren_ingress_access_lines_dropped_total", Help: "Lines of access logs that were dropped, because the agent did not receive them in time.",
		}, func() float64 { return float64(s.DroppedLines()) }),
		expiries{m},
	)
}

// Gatherer returns the metrics to serve.
func (m *Metrics) Gatherer() prometheus.Gatherer { return m.registry }

// Begin counts a request that has started, and End one that has ended.
func (m *Metrics) Begin() { m.inFlight.Inc() }

// End is the counterpart of Begin.
func (m *Metrics) End() { m.inFlight.Dec() }

// Route identifies the route of a request. It is empty if no route matched.
type Route struct{ Service, Host, Path string }

// Observe counts a request and its duration.
func (m *Metrics) Observe(r Route, status int, took time.Duration) {
	m.ObserveStream(r, status)
	m.seconds.WithLabelValues(r.Service, r.Host, r.Path).Observe(took.Seconds())
}

// ObserveStream counts a request without its duration, because the client decides how long it
// stays open.
func (m *Metrics) ObserveStream(r Route, status int) {
	m.requests.WithLabelValues(r.Service, r.Host, r.Path, strconv.Itoa(status)).Inc()
}

// RemoveRoute removes the metrics of the requests for a host and path. Call it when no service has
// this route any more, so that they do not accumulate.
func (m *Metrics) RemoveRoute(host, path string) {
	labels := prometheus.Labels{"host": host, "path": path}
	m.requests.DeletePartialMatch(labels)
	m.seconds.DeletePartialMatch(labels)
}

// SetCertificates stores when certificates expire. The function `lifetime` returns how long the
// certificate of a host is valid in total.
func (m *Metrics) SetCertificates(states []*warrenv1.CertificateState, lifetime func(host string) time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range states {
		if s.ExpiresAt == nil {
			delete(m.certificates, s.Host)
			continue
		}
		m.certificates[s.Host] = certificate{s.ExpiresAt.AsTime(), lifetime(s.Host)}
	}
}

// KeepCertificates removes the certificates of hosts for which `keep` returns false.
func (m *Metrics) KeepCertificates(keep func(host string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for host := range m.certificates {
		if !keep(host) {
			delete(m.certificates, host)
		}
	}
}

// expiries collects when the certificates expire, and their lifetimes.
type expiries struct{ of *Metrics }

var (
	certificateExpiry = prometheus.NewDesc("warren_ingress_certificate_expiry_timestamp_seconds",
		"Time at which the certificate of a host expires, in seconds since 1970. Only the node that manages the certificates reports it.", []string{"host"}, nil)
	certificateLifetime = prometheus.NewDesc("warren_ingress_certificate_lifetime_seconds",
		"How long the certificate of a host is valid in total. Some CAs issue certificates for a day, others for months. Only the node that manages the certificates reports it.", []string{"host"}, nil)
)

// Describe implements prometheus.Collector.
func (expiries) Describe(to chan<- *prometheus.Desc) {
	to <- certificateExpiry
	to <- certificateLifetime
}

// Collect implements prometheus.Collector.
func (e expiries) Collect(to chan<- prometheus.Metric) {
	e.of.mu.Lock()
	defer e.of.mu.Unlock()
	for host, c := range e.of.certificates {
		to <- prometheus.MustNewConstMetric(certificateExpiry, prometheus.GaugeValue, float64(c.expires.Unix()), host)
		to <- prometheus.MustNewConstMetric(certificateLifetime, prometheus.GaugeValue, c.lifetime.Seconds(), host)
	}
}
