package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	shared "github.com/cuemby/warren/internal/daemon/metrics"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// taskMetrics counts tasks, and measures how long they take to start, from changes of the state.
type taskMetrics struct {
	placing, starting prometheus.Histogram
	created, restarts prometheus.Counter
	ended             *prometheus.CounterVec
	jobs              *prometheus.CounterVec
}

func newTaskMetrics() taskMetrics {
	m := taskMetrics{
		placing: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_task_scheduling_seconds", Help: "Time from the creation of a task until it was assigned to a node.", Buckets: shared.Slow(),
		}),
		starting: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name: "warren_task_start_seconds", Help: "Time from the creation of a task until it ran for the first time.", Buckets: shared.Slow(),
		}),
		created: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "warren_tasks_created_total", Help: "Created tasks.",
		}),
		restarts: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "warren_task_restarts_total", Help: "Restarts of tasks on their node.",
		}),
		ended: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_tasks_ended_total", Help: "Ended tasks by final state.",
		}, []string{"state"}),
		jobs: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "warren_jobs_ended_total", Help: "Ended runs of jobs by result: complete, failed or stopped.",
		}, []string{"state"}),
	}
	for state := warrenv1.JobState_JOB_STATE_COMPLETE; state <= warrenv1.JobState_JOB_STATE_STOPPED; state++ {
		m.jobs.WithLabelValues(texts.Enum(state)) // Prometheus sees the first failure only if the counter exists before
	}
	return m
}

func (c taskMetrics) all() []prometheus.Collector {
	return []prometheus.Collector{c.placing, c.starting, c.created, c.restarts, c.ended, c.jobs}
}

// observe processes one change.
func (c taskMetrics) observe(change state.Change, now time.Time) {
	if service, ok := change.After.(*warrenv1.Service); ok && specs.JobEnded(service) {
		if before, _ := change.Before.(*warrenv1.Service); !specs.JobEnded(before) || before.GetJob().GetRevision() != service.GetJob().GetRevision() {
			c.jobs.WithLabelValues(texts.Enum(service.GetJob().GetState())).Inc()
		}
	}
	after, ok := change.After.(*warrenv1.Task)
	if !ok {
		return
	}
	before, _ := change.Before.(*warrenv1.Task)
	if before == nil {
		c.created.Inc()
	}
	was, is := before.GetStatus(), after.GetStatus()
	age := func() float64 { return max(0, now.Sub(after.GetMeta().GetCreatedAt().AsTime()).Seconds()) }
	if before.GetNodeId() == "" && after.GetNodeId() != "" {
		c.placing.Observe(age())
	}
	if running := warrenv1.TaskState_TASK_STATE_RUNNING; is.GetState() == running && is.GetAttempt() <= 1 && was.GetState() < running {
		c.starting.Observe(age())
	}
	if again := is.GetAttempt(); again > 1 && again > was.GetAttempt() {
		c.restarts.Add(float64(again - max(1, was.GetAttempt())))
	}
	if lifecycle.Ended(is.GetState()) && !lifecycle.Ended(was.GetState()) {
		c.ended.WithLabelValues(taskState(is.GetState())).Inc()
	}
}
