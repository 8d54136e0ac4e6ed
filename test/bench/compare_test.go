package main

import "testing"

func TestCompareFigures(t *testing.T) {
	for _, test := range []struct {
		name        string
		before, now []float64
		want        string
	}{
		{"crash_replace_ms", []float64{70, 71, 72}, []float64{80, 81, 82}, changeWorse},
		{"crash_replace_ms", []float64{80, 81, 82}, []float64{70, 71, 72}, changeBetter},
		{"crash_replace_ms", []float64{70, 71, 90}, []float64{80, 81, 82}, changeNone}, // noise
		{"crash_replace_ms", []float64{70, 71, 72}, []float64{72.1, 72.2, 72.3}, changeNone},
		{"failed_requests", []float64{0, 0, 0}, []float64{3, 4, 5}, changeWorse},
		{"start_50_ratio", []float64{1.1, 1.1, 1.1}, []float64{1.3, 1.3, 1.3}, changeWorse},
		{"creates_per_s_16", []float64{4000, 4001}, []float64{3000, 3001}, changeWorse},
		{"cp_speed_ratio", []float64{0.4, 0.41}, []float64{0.8, 0.81}, changeBetter},
		{"publish_client_rate_ratio", []float64{0.9}, []float64{0.5}, changeWorse},
		{"publish_client_delay_ratio", []float64{0.9}, []float64{0.5}, changeBetter},
		{"port_forward_ratio", []float64{0.9}, []float64{0.5}, changeWorse},
		{"overlay_ratio", []float64{0.9}, []float64{0.5}, changeWorse},
		{"vip_5000_ratio", []float64{0.9}, []float64{0.5}, changeWorse},
		{"vip_5000_connections_per_s", []float64{0.9}, []float64{0.5}, changeWorse},
		{"ingress_http2_caddy_ratio", []float64{0.9}, []float64{0.5}, changeWorse},
		{"ingress_http2_caddy_p99_ratio", []float64{0.9}, []float64{0.5}, changeBetter},
		{"warren_http1_requests_s", []float64{900}, []float64{500}, changeWorse},
		{"overlay_mbit_s", []float64{900}, []float64{500}, changeWorse},
		{"image_1_s", []float64{9}, []float64{5}, changeBetter},
	} {
		if got := verdictOn(test.name, test.before, test.now); got != test.want {
			t.Errorf("%s, %v before and %v now: got %q, want %q", test.name, test.before, test.now, got, test.want)
		}
	}
}

func TestComparisonEndsWhenNoFigureCanBeWorse(t *testing.T) {
	before := measured{"crash_ms": {70, 75}, "creates_per_s": {1000, 1100}}
	for _, test := range []struct {
		now  measured
		want bool
	}{
		{measured{"crash_ms": {74, 90}, "creates_per_s": {900, 1000}}, false},
		{measured{"crash_ms": {50, 51}, "creates_per_s": {2000, 2100}}, false},
		{measured{"crash_ms": {76, 77}, "creates_per_s": {2000, 2100}}, true},
		{measured{"crash_ms": {50, 51}, "creates_per_s": {900, 999}}, true},
		{measured{"new_ms": {1, 2}}, false},
	} {
		if got := mayBeWorse(before, test.now); got != test.want {
			t.Errorf("%v: got %v, want %v", test.now, got, test.want)
		}
	}
}
