package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
)

// managerCollector collects the values of the manager itself.
type managerCollector struct{ Sources }

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc(name, help, labels, nil)
}

var (
	leading     = desc("warren_raft_leading", "Whether this manager leads: 1 or 0.")
	managers    = desc("warren_raft_managers", "Managers of the cluster, by whether they vote.", "vote")
	term        = desc("warren_raft_term", "Raft's term, which grows with each election.")
	lastIndex   = desc("warren_raft_last_index", "Index of the newest entry in this manager's log.")
	commitIndex = desc("warren_raft_commit_index", "Index of the newest entry that this manager knows to be committed.")
	appliedIdx  = desc("warren_raft_applied_index", "Index of the newest entry that is applied to this manager's state.")
	waiting     = desc("warren_raft_waiting_proposals", "Proposals that wait until the leader has written earlier ones.")
	silence     = desc("warren_raft_leader_silence_seconds", "Time since the last message from the leader; 0 on the leader.")
	sessions    = desc("warren_sessions", "Agents that have a session with this manager; 0 if it does not lead.")
	expires     = desc("warren_certificate_expiry_timestamp_seconds", "Time when this manager's certificate expires.")
)

// Describe implements prometheus.Collector.
func (*managerCollector) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{leading, managers, term, lastIndex, commitIndex, appliedIdx, waiting, silence, sessions, expires} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (s *managerCollector) Collect(to chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	gauge(sessions, float64(s.Sessions()))
	if t := s.CertificateExpires(); !t.IsZero() {
		gauge(expires, float64(t.Unix()))
	}
	stats, ok := s.Raft()
	if !ok {
		gauge(leading, 0)
		return
	}
	lead := 0.0
	if stats.Leading {
		lead = 1
	}
	gauge(leading, lead)
	gauge(managers, float64(stats.Voters), "yes")
	gauge(managers, float64(stats.Members-stats.Voters), "no")
	gauge(term, float64(stats.Term))
	gauge(lastIndex, float64(stats.LastIndex))
	gauge(commitIndex, float64(stats.CommitIndex))
	gauge(appliedIdx, float64(stats.AppliedIndex))
	gauge(waiting, float64(stats.Waiting))
	gauge(silence, stats.Silence.Seconds())
}
