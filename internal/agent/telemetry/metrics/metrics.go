package metrics

import (
	"context"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/cuemby/warren/internal/agent/logs/logforward"
	"github.com/cuemby/warren/internal/agent/overlay"
	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/agent/telemetry/traffic"
	shared "github.com/cuemby/warren/internal/daemon/metrics"
)

// Sources are the functions that are called at each scrape.
type Sources struct {
	// Tasks returns the current state of the node's tasks.
	Tasks func() []supervisor.TaskInfo
	// Usage returns the resource usage of a running container.
	Usage func(container string) (runtime.Usage, error)
	// Overlay returns the status of the node's overlay.
	Overlay func(ctx context.Context) (overlay.Figures, error)
	// Links returns the traffic of the node's links, by name. If it is nil, the kernel's counters
	// are read.
	Links func() (map[string]traffic.Traffic, error)
	// Connected reports whether the agent has a session with a manager.
	Connected func() bool
	// CertificateExpires returns the time at which the node's certificate expires, or the zero time
	// if there is no certificate.
	CertificateExpires func() time.Time
	// Forwarded returns what the log drivers have sent to other systems.
	Forwarded func() logforward.Figures
}

// Metrics has the metrics of an agent. It is safe for concurrent use.
type Metrics struct {
	registry *prometheus.Registry

	starts   prometheus.Histogram
	rejected prometheus.Counter
	ended    *prometheus.CounterVec

	probes       *prometheus.CounterVec
	probeSeconds *prometheus.HistogramVec
}

var _ supervisor.Observer = (*Metrics)(nil)

// New returns the metrics that count events, such as starts of programs and probes. The method Ask
// adds the metrics whose values are read at each scrape.
func New() *Metrics {
	m := &Metrics{
		registry: shared.NewRegistry(),
		starts: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_agent_start_seconds", Help: "Time to start a container, including restarts and the pull of a missing image.", Buckets: shared.Slow(),
		}),
		rejected: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "warren_agent_rejected_total", Help: "Tasks that this node could not start, because of their image, a mount or their settings.",
		}),
		ended: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_agent_programs_ended_total", Help: "Programs that ended by themselves, by reason and by whether they are restarted.",
		}, []string{"why", "restarted"}),
		probes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_agent_probes_total", Help: "Probes of health checks by kind and result; unknown if the node could not run the probe.",
		}, []string{"kind", "outcome"}),
		probeSeconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "warren_agent_probe_seconds", Help: "Duration of probes of health checks.", Buckets: shared.Fast(),
		}, []string{"kind"}),
	}
	m.registry.MustRegister(m.starts, m.rejected, m.ended, m.probes, m.probeSeconds)
	return m
}

// Ask adds the metrics whose values are read from the sources at each scrape. Call it once.
func (m *Metrics) Ask(s Sources) {
	if s.Links == nil {
		s.Links = traffic.Here
	}
	m.registry.MustRegister(&nodeMetrics{s}, &containers{s})
}

// Gatherer returns the metrics to serve.
func (m *Metrics) Gatherer() prometheus.Gatherer { return m.registry }

// Started implements supervisor.Observer.
func (m *Metrics) Started(took time.Duration) { m.starts.Observe(took.Seconds()) }

// Ended implements supervisor.Observer.
func (m *Metrics) Ended(why string, restarts bool) {
	m.ended.WithLabelValues(why, strconv.FormatBool(restarts)).Inc()
}

// Rejected implements supervisor.Observer.
func (m *Metrics) Rejected() { m.rejected.Inc() }

// Probed counts a probe. It is the Observe function of prober.Options.
func (m *Metrics) Probed(kind, outcome string, took time.Duration) {
	m.probes.WithLabelValues(kind, outcome).Inc()
	m.probeSeconds.WithLabelValues(kind).Observe(took.Seconds())
}

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}
