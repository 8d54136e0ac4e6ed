// Package metrics has the agent's metrics for Prometheus. The supervisor reports to it when
// programs start and end, and the prober reports each probe. All other values are read at each
// scrape: the status of tasks, the counters of their control groups and network namespaces, and the
// status of the overlay.
//
// Metrics with a task label exist only for tasks that are on the node now, so their number is
// limited by the number of tasks that fit on the node. No metric has a label for a connection, a
// peer or a time. Start with Metrics.
package metrics
