package metrics

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	shared "github.com/cuemby/warren/internal/daemon/metrics"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
)

// Sources provides the values that are read at each scrape.
type Sources struct {
	// Snapshot returns the current state.
	Snapshot func() state.Snapshot
	// Raft returns the statistics of the raft node, or false if there is no node, for example while
	// the manager is locked.
	Raft func() (consensus.Stats, bool)
	// Sessions returns the number of agents that are connected to this manager.
	Sessions func() int
	// CertificateExpires returns the time at which this manager's certificate expires, or the zero
	// time if there is no certificate.
	CertificateExpires func() time.Time
}

// Metrics are the metrics of one manager. They are safe for concurrent use.
type Metrics struct {
	registry *prometheus.Registry

	calls       *prometheus.CounterVec
	callSeconds *prometheus.HistogramVec
	streams     *prometheus.GaugeVec

	loopDeciding, loopRound, loopChanges *prometheus.HistogramVec
	loopProposals                        *prometheus.CounterVec
	loops                                sync.Map // *loopMetrics by the name of the loop

	commitSeconds prometheus.Histogram
	transactions  *prometheus.CounterVec

	tasks taskMetrics
}

var (
	_ runner.Observer = (*Metrics)(nil)
)

// New returns the metrics of a manager.
func New(s Sources) *Metrics {
	m := &Metrics{
		registry: shared.NewRegistry(),
		calls: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_api_calls_total", Help: "Finished API calls by result, including streams.",
		}, []string{"rpc", "code"}),
		callSeconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "warren_api_call_seconds", Help: "Duration of API calls, without streams.", Buckets: shared.Fast(),
		}, []string{"rpc"}),
		streams: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "warren_api_streams", Help: "Open streams of the API.",
		}, []string{"rpc"}),
		loopDeciding: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "warren_loop_deciding_seconds", Help: "Time that a control loop needed for a decision.", Buckets: shared.Fast(),
		}, []string{"loop"}),
		loopRound: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "warren_loop_round_seconds", Help: "Time that a control loop needed to decide and to write the decision.", Buckets: shared.Fast(),
		}, []string{"loop"}),
		loopChanges: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "warren_loop_changes", Help: "Changes of the state that a control loop received at once.", Buckets: prometheus.ExponentialBuckets(1, 4, 8),
		}, []string{"loop"}),
		loopProposals: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_loop_proposals_total", Help: "Transactions that control loops proposed, by result.",
		}, []string{"loop", "outcome"}),
		commitSeconds: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_raft_commit_seconds", Help: "Time until an entry that this manager wrote as the leader was committed and applied.", Buckets: shared.Fast(),
		}),
		transactions: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_raft_transactions_total", Help: "Transactions that this manager wrote as the leader, by result.",
		}, []string{"outcome"}),
		tasks: newTaskMetrics(),
	}
	m.registry.MustRegister(m.calls, m.callSeconds, m.streams, m.loopDeciding, m.loopRound, m.loopChanges, m.loopProposals,
		m.commitSeconds, m.transactions, &managerCollector{s}, &stateCollector{s})
	m.registry.MustRegister(m.tasks.all()...)
	return m
}

// Gatherer returns the metrics for a scrape.
func (m *Metrics) Gatherer() prometheus.Gatherer { return m.registry }

// Called implements api.Observer.
func (m *Metrics) Called(procedure, code string, took time.Duration) {
	rpc := rpcOf(procedure)
	m.calls.WithLabelValues(rpc, code).Inc()
	m.callSeconds.WithLabelValues(rpc).Observe(took.Seconds())
}

// Streaming implements api.Observer.
func (m *Metrics) Streaming(procedure string) (ended func(code string)) {
	rpc := rpcOf(procedure)
	open := m.streams.WithLabelValues(rpc)
	open.Inc()
	return func(code string) {
		open.Dec()
		m.calls.WithLabelValues(rpc, code).Inc()
	}
}

// rpcOf returns the short name of a procedure, such as ServiceService/CreateService for
// /warren.v1.ServiceService/CreateService.
func rpcOf(procedure string) string { return strings.TrimPrefix(procedure, "/warren.v1.") }

// Round implements runner.Observer.
func (m *Metrics) Round(name string, r runner.Round) {
	of := m.metricsOf(name)
	of.deciding.Observe(r.Deciding.Seconds())
	of.round.Observe(r.Took.Seconds())
	of.changes.Observe(float64(r.Changes))
	of.applied.Add(float64(r.Applied))
	of.overtaken.Add(float64(r.Overtaken))
	of.malformed.Add(float64(r.Malformed))
}

// loopMetrics contains the metrics of one control loop, so that they are looked up by their labels
// only once. Every change in the cluster wakes all loops, and a lookup each time would cost ten
// times as much as counting.
type loopMetrics struct {
	deciding, round, changes      prometheus.Observer
	applied, overtaken, malformed prometheus.Counter
}

func (m *Metrics) metricsOf(name string) *loopMetrics {
	if of, known := m.loops.Load(name); known {
		return of.(*loopMetrics)
	}
	of, _ := m.loops.LoadOrStore(name, &loopMetrics{
		deciding: m.loopDeciding.WithLabelValues(name), round: m.loopRound.WithLabelValues(name), changes: m.loopChanges.WithLabelValues(name),
		applied: m.loopProposals.WithLabelValues(name, "applied"), overtaken: m.loopProposals.WithLabelValues(name, "overtaken"),
		malformed: m.loopProposals.WithLabelValues(name, "malformed"),
	})
	return of.(*loopMetrics)
}

// Wrote records the write of a raft log entry: how many of its transactions were applied, refused
// or failed, and how long the write took. See consensus.Options.
func (m *Metrics) Wrote(transactions, refused int, took time.Duration, err error) {
	if err != nil {
		m.transactions.WithLabelValues("failed").Add(float64(transactions))
		return
	}
	m.commitSeconds.Observe(took.Seconds())
	m.transactions.WithLabelValues("applied").Add(float64(transactions - refused))
	m.transactions.WithLabelValues("refused").Add(float64(refused))
}

// Follow processes the change feed until ctx ends. It ignores changes that were written before the
// call. Otherwise, a manager that starts would count these changes twice, because it reads them
// from its log again.
func (m *Metrics) Follow(ctx context.Context, feed *state.Feed) {
	for since := time.Now(); ; {
		batch, err := feed.Next(ctx)
		if err != nil {
			return
		}
		m.Observe(batch.Changes, since)
	}
}

// Observe counts the changes that were written at the given time or later.
func (m *Metrics) Observe(changes []state.Change, since time.Time) {
	now := time.Now()
	for _, c := range changes {
		if c.After != nil && !c.After.GetMeta().GetUpdatedAt().AsTime().Before(since) {
			m.tasks.observe(c, now)
		}
	}
}
