// Package metrics provides what warren-manager and warren-agent share for their metrics: a registry
// with the metrics that every process has, and the HTTP server from which Prometheus reads them.
//
// Each daemon's own metrics are defined only in internal/manager/telemetry/metrics and
// internal/agent/telemetry/metrics. The packages that do the work do not depend on Prometheus. They report
// events to an observer interface, or return current values during a scrape.
//
// docs/reference/metrics.md lists every metric. `make generate` writes it from the registries, with
// a test in each daemon's package.
package metrics
