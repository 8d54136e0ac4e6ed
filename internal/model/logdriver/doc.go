// Package logdriver describes the log drivers that send the output of tasks to other systems: their
// names, their options and the values of these options. The names and their meaning are those of
// Docker (github.com/moby/moby, daemon/logger) and of Grafana's driver for Loki
// (github.com/grafana/loki, clients/cmd/docker-driver), so that existing Compose files work. Start with
// Check.
//
// warrenctl, the managers and the agents use the package. The agents send the output
// (internal/agent/logs/logforward).
package logdriver
