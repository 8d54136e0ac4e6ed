package serviceops_test

import (
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// withFiles gives a service the config "large", and `n` files from another config.
func withFiles(config string, n int) func(*warrenv1.ServiceSpec) {
	return func(spec *warrenv1.ServiceSpec) {
		const kind = warrenv1.SecretKind_SECRET_KIND_CONFIG
		uses := []*warrenv1.SecretUse{{Kind: kind, Name: "large", Target: "/large"}}
		for i := range n {
			uses = append(uses, &warrenv1.SecretUse{Kind: kind, Name: config, Target: fmt.Sprint("/", i)})
		}
		spec.Task.Container.Secrets = uses
	}
}

func withLongPattern(spec *warrenv1.ServiceSpec) {
	probe := &warrenv1.HttpProbe{Port: 80, Body: "(" + strings.Repeat("x", 30) + "){1000}"}
	spec.Task.Health = &warrenv1.HealthCheck{Probe: &warrenv1.HealthCheck_Http{Http: probe}}
}

func TestLimitsApplyOnlyToNewWrites(t *testing.T) {
	const kind = warrenv1.SecretKind_SECRET_KIND_CONFIG
	for name, c := range map[string]struct {
		exceed func(*warrenv1.ServiceSpec)
		words  string
	}{
		"configs":      {withFiles("large", 70), "the limit is 64 MiB"},
		"templates":    {withFiles("fourfold", 20), "the limit is 64 MiB"},
		"health check": {withLongPattern, "the limit is 20,000 characters"},
	} {
		t.Run(name, func(t *testing.T) {
			s := ServeSecrets(t)
			s.CreatedSecret(kind, "large", strings.Repeat("x", 1_000_000))
			for name, text := range map[string]string{"fourfold": strings.Repeat(`{{config "large"}}`, 4), "small": "{{.Service.Name}}"} {
				Must(s, s.Secrets.CreateSecret, &warrenv1.CreateSecretRequest{
					Spec: &warrenv1.SecretSpec{Kind: kind, Name: name, Template: true}, Value: []byte(text),
				})
			}
			stored := proto.CloneOf(s.Created("web", withFiles("small", 100)))
			c.exceed(stored.GetSpec())
			update := &warrenv1.UpdateServiceRequest{Ref: "web", Spec: proto.CloneOf(stored.GetSpec())}
			_, created := s.Create("new", c.exceed)
			_, updated := Call(s, s.Services.UpdateService, update)
			_, deployed := s.Deploy(StackOf("key", Spec("shop_web", c.exceed)))
			_, scheduled := Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{
				Spec: Nightly(func(s *warrenv1.ScheduleSpec) { c.exceed(s.GetJob()) }),
			})
			for _, err := range []error{created, updated, deployed, scheduled} {
				Refused(t, err, connect.CodeInvalidArgument, c.words)
			}

			// Version 0.3.0 has stored such a service and such a schedule.
			schedule := Nightly(func(s *warrenv1.ScheduleSpec) { c.exceed(s.GetJob()) })
			statetest.Put(t, s.Store, stored, &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: schedule.GetName()}, Spec: proto.CloneOf(schedule)})
			container := update.GetSpec().GetTask().GetContainer()
			container.Secrets = append(container.Secrets, &warrenv1.SecretUse{Kind: kind, Name: "small", Target: "/more"})
			Must(s, s.Services.UpdateService, update)
			schedule.Cron = "0 4 * * *"
			Must(s, s.Schedules.UpdateSchedule, &warrenv1.UpdateScheduleRequest{Spec: schedule})
		})
	}
}
