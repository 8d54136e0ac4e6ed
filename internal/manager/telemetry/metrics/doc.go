// Package metrics collects a manager's metrics for Prometheus.
//
// Start with Metrics. It observes the API, the control loops and the raft node. It also reads the
// change feed, to measure how long tasks wait for a node and how long they take to start. All other
// values are computed at each scrape: the manager's values in manager.go, and the values of the
// cluster's state in state.go.
//
// The values of a label come from users' objects (service), from the code (loop, rpc) or from an
// enumeration (state, code). They never come from connections or times, so that the number of
// series is limited.
package metrics
