package images

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestImageHealthcheckFormats(t *testing.T) {
	for config, want := range map[string]*warrenv1.HealthCheck{
		`{}`:                                     nil,
		`{"config":{}}`:                          nil,
		`{"config":{"Healthcheck":{}}}`:          nil,
		`{"config":{"Healthcheck":{"Test":[]}}}`: nil,
		`{"config":{"Healthcheck":{"Test":["NONE"]}}}`:                    nil,
		`{"config":{"Healthcheck":{"Test":["NONE","x"]}}}`:                nil,
		`{"config":{"Healthcheck":{"Test":["CMD"]}}}`:                     nil,
		`{"config":{"Healthcheck":{"Test":"curl localhost"}}}`:            nil,
		`{"config":{"Healthcheck":{"Test":["CMD","a"],"Retries":"two"}}}`: nil,
		`{"config":{"Healthcheck":{"Test":["CMD","a","b"],"Interval":-5,"Retries":-1}}}`: {
			Probe: &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: []string{"a", "b"}}},
		},
		`{"config":{"Healthcheck":{"Test":["CMD-SHELL","a || exit 1"],"Timeout":1000000000,"StartPeriod":2000000000,"StartInterval":3000000000,"Retries":5000}}}`: {
			Probe:   &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: []string{"a || exit 1"}, Shell: true}},
			Timeout: durationpb.New(time.Second), StartPeriod: durationpb.New(2 * time.Second), StartInterval: durationpb.New(3 * time.Second), Retries: 1000,
		},
		`{"config":{"Shell":["/bin/bash","-ec"],"Healthcheck":{"Test":["CMD-SHELL","a"]}}}`: {
			Probe: &warrenv1.HealthCheck_Exec{Exec: &warrenv1.ExecProbe{Command: []string{"/bin/bash", "-ec", "a"}}},
		},
	} {
		if got := imageHealth([]byte(config)); !proto.Equal(got, want) || (got == nil) != (want == nil) {
			t.Errorf("%s: %v", config, got)
		}
	}
}
