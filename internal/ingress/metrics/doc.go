// Package metrics contains the metrics of warren-ingress for Prometheus.
//
// Start with New. Package internal/daemon/metrics serves them.
package metrics
