package images

import (
	"encoding/json"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// imageShell returns an image's SHELL, which is Docker's extension of the image configuration. It
// returns nil if the image does not set it.
func imageShell(config []byte) []string {
	var image struct {
		Config struct{ Shell []string } `json:"config"`
	}
	if json.Unmarshal(config, &image) != nil {
		return nil
	}
	return image.Config.Shell
}

// imageHealth returns an image's HEALTHCHECK, which is Docker's extension of the image
// configuration. It ignores an invalid health check, because the user cannot correct the image.
func imageHealth(config []byte) *warrenv1.HealthCheck {
	var image struct {
		Config struct {
			Shell       []string
			Healthcheck *struct {
				Test                                          []string
				Interval, Timeout, StartPeriod, StartInterval time.Duration
				Retries                                       int
			}
		} `json:"config"`
	}
	if json.Unmarshal(config, &image) != nil || image.Config.Healthcheck == nil {
		return nil
	}
	check := image.Config.Healthcheck
	if len(check.Test) < 2 {
		return nil // NONE, or empty
	}
	probe := &warrenv1.ExecProbe{}
	switch kind, test := check.Test[0], check.Test[1:]; {
	case kind == "CMD":
		probe.Command = test
	case kind == "CMD-SHELL" && len(image.Config.Shell) > 0:
		probe.Command = slices.Concat(image.Config.Shell, test[:1])
	case kind == "CMD-SHELL":
		probe.Command, probe.Shell = test[:1], true
	default:
		return nil
	}
	return &warrenv1.HealthCheck{
		Probe:         &warrenv1.HealthCheck_Exec{Exec: probe},
		Interval:      positive(check.Interval),
		Timeout:       positive(check.Timeout),
		StartPeriod:   positive(check.StartPeriod),
		StartInterval: positive(check.StartInterval),
		Retries:       uint32(min(max(0, check.Retries), 1000)),
	}
}

func positive(d time.Duration) *durationpb.Duration {
	if d <= 0 {
		return nil
	}
	return durationpb.New(d)
}
