package metrics_test

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/daemon/metrics/metricstest"
	"github.com/cuemby/warren/internal/ingress/metrics"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// TestMetricsReference compares docs/reference/metrics.md with the metrics. With -update, it writes
// the file instead.
func TestMetricsReference(t *testing.T) {
	m := metrics.New()
	m.Ask(metrics.Sources{Connected: func() bool { return true }, DroppedLines: func() uint64 { return 3 }})
	m.Begin()
	shop := metrics.Route{Service: "shop", Host: "shop.test", Path: "/v1"}
	m.Observe(shop, 200, time.Millisecond)
	m.ObserveStream(shop, 200)
	m.Observe(metrics.Route{Service: "shop", Host: "shop.test", Path: "/old"}, 200, time.Millisecond)
	m.RemoveRoute("shop.test", "/old")
	at := time.Unix(1e9, 0)
	m.SetCertificates([]*warrenv1.CertificateState{{Host: "shop.test", ExpiresAt: timestamppb.New(at)}, {Host: "gone.test", ExpiresAt: timestamppb.New(at)}, {Host: "new.test"}},
		func(string) time.Duration { return 24 * time.Hour })
	m.KeepCertificates(func(host string) bool { return host != "gone.test" })
	registry := m.Gatherer().(*prometheus.Registry)
	metricstest.Check(t, registry, "warren-ingress", func(name string) bool { return name != "warren_build_info" })
	if requests := metricstest.Families(t, registry)["warren_ingress_requests_total"].GetMetric(); len(requests) != 1 || requests[0].GetCounter().GetValue() != 2 {
		t.Errorf("counted the requests %v, want only the two for shop.test/v1", requests)
	}
	durations := metricstest.Families(t, registry)["warren_ingress_request_seconds"].GetMetric()
	if len(durations) != 1 || durations[0].GetHistogram().GetSampleCount() != 1 {
		t.Errorf("the histogram has %v, want one duration, without the stream", durations)
	}
	expiries := metricstest.Families(t, registry)["warren_ingress_certificate_expiry_timestamp_seconds"].GetMetric()
	if len(expiries) != 1 || expiries[0].GetGauge().GetValue() != 1e9 {
		t.Errorf("the certificates expire at %v, want only shop.test at 1e9", expiries)
	}
	lifetimes := metricstest.Families(t, registry)["warren_ingress_certificate_lifetime_seconds"].GetMetric()
	if len(lifetimes) != 1 || lifetimes[0].GetGauge().GetValue() != 86400 {
		t.Errorf("the certificates are valid for %v, want only shop.test for a day", lifetimes)
	}
}
