package metrics

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/cuemby/warren/internal/agent/overlay"
)

// askTimeout limits how long a scrape waits for WireGuard.
const askTimeout = 2 * time.Second

// nodeMetrics collects the metrics of the node itself: its session, its certificate and its
// overlay.
type nodeMetrics struct{ Sources }

var (
	connected = desc("warren_agent_connected", "Whether the agent has a session with a manager: 1 or 0.")
	expires   = desc("warren_agent_certificate_expiry_timestamp_seconds", "Time when the node's certificate expires.")
	overlayUp = desc("warren_agent_overlay_up", "Whether the overlay works on this node: 1 or 0.")
	peers     = desc("warren_agent_overlay_peers", "Other nodes by their last WireGuard handshake: in the last three minutes (recent), earlier (old), or never.", "handshake")
	received  = desc("warren_agent_overlay_received_bytes_total", "Bytes received from other nodes over WireGuard, since its link was created.")
	sent      = desc("warren_agent_overlay_sent_bytes_total", "Bytes sent to other nodes over WireGuard, since its link was created.")
	dropped   = desc("warren_agent_overlay_dropped_packets_total", "Packets that the WireGuard link has dropped since it was created.", "direction")
	vips      = desc("warren_agent_virtual_addresses", "Virtual addresses for which this node balances connections.")
	targets   = desc("warren_agent_balanced_tasks", "Tasks of the whole cluster to which this node can send new connections.")
	taken     = desc("warren_agent_taken_ports", "Published ports that another program on this node uses.")

	logSent    = desc("warren_agent_log_driver_sent_lines_total", "Lines of output that log drivers have sent to other systems.")
	logRefused = desc("warren_agent_log_driver_refused_lines_total", "Lines of output that another system did not accept from a log driver.")
	logDeleted = desc("warren_agent_log_driver_deleted_files_total", "Files with output that this node has deleted before a log driver could send it.")
	logWaiting = desc("warren_agent_log_driver_waiting_tasks", "Tasks whose log driver cannot send their output.")
)

// Describe implements prometheus.Collector.
func (*nodeMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{connected, expires, overlayUp, peers, received, sent, dropped, vips, targets, taken, logSent, logRefused, logDeleted, logWaiting} {
		to <- d
	}
}

// Collect implements prometheus.Collector.
func (s *nodeMetrics) Collect(to chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	gauge(connected, truth(s.Connected()))
	if t := s.CertificateExpires(); !t.IsZero() {
		gauge(expires, float64(t.Unix()))
	}
	ctx, cancel := context.WithTimeout(context.Background(), askTimeout)
	defer cancel()
	figures, err := s.Overlay(ctx)
	if err != nil {
		to <- prometheus.NewInvalidMetric(peers, err)
	} else {
		for handshake, n := range figures.Peers {
			gauge(peers, float64(n), string(handshake))
		}
	}
	gauge(overlayUp, truth(figures.Up))
	gauge(vips, float64(figures.VIPs))
	gauge(targets, float64(figures.Tasks))
	gauge(taken, float64(figures.TakenPorts))

	forwarded := s.Forwarded()
	count(to, logSent, forwarded.Lines)
	count(to, logRefused, forwarded.Refused)
	count(to, logDeleted, forwarded.Deleted)
	gauge(logWaiting, float64(forwarded.Waiting))

	links, err := s.Links()
	if err != nil {
		to <- prometheus.NewInvalidMetric(received, err)
		return
	}
	if link, there := links[overlay.Device]; there {
		count(to, received, link.Received)
		count(to, sent, link.Sent)
		count(to, dropped, link.ReceivedDropped, "received")
		count(to, dropped, link.SentDropped, "sent")
	}
}

func count(to chan<- prometheus.Metric, d *prometheus.Desc, value uint64, labels ...string) {
	to <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(value), labels...)
}

func truth(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
