package compose_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/input/compose"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCronjobExpressions(t *testing.T) {
	for text, want := range map[string]string{
		"0 3 * * *":                   "0 3 * * * UTC",
		"0 0 3 * * *":                 "0 3 * * * UTC",
		"TZ=Europe/Paris 0 3 ? * MON": "0 3 ? * MON Europe/Paris",
		"CRON_TZ=Asia/Tokyo @daily":   "@daily Asia/Tokyo",
		"0 3 */2 * MON":               "0 3 1-31/2 * MON UTC",
		"0 3 1 * 5,*/3":               "0 3 1 * 5,0-6/3 UTC",
		"0 3 1,*/1 * FRI":             "0 3 * * FRI UTC",
		"2/15,59 1/6 * * *":           "2/15,59 1/6 * * * UTC",
		"0/10 * * * * *":              "@every 10s UTC",
		"* * * * * *":                 "",
		"@every 1h30m":                "@every 1h30m UTC",
		"30 0 3 * * *":                "",
		"*/7 * * * * *":               "",
		"*/10 0 * * * *":              "",
		"":                            "",
		"TZ=Europe/Paris":             "",
	} {
		o := write(t, map[string]string{"compose.yaml": `services:
  job:
    image: app
    deploy:
      replicas: 0
      labels: {swarm.cronjob.enable: "true", swarm.cronjob.schedule: "` + text + `"}
`})
		s, err := compose.Load(t.Context(), o)
		if want == "" {
			if problems := new(compose.Problems); !errors.As(err, &problems) || !strings.HasPrefix(problems.List[0].String(), "compose.yaml:6: service job: swarm.cronjob.schedule is ") {
				t.Errorf("%q: got %v, want a problem in line 6", text, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		spec := s.Spec.GetSchedules()[0]
		zone := spec.GetTimezone()
		if zone == "" {
			zone = "UTC"
		}
		if got := spec.GetCron() + " " + zone; got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
		if spec.GetOverlap() != warrenv1.OverlapPolicy_OVERLAP_POLICY_REPLACE || spec.GetJob().GetReplicatedJob().GetReplicas() != 1 || len(s.Spec.GetServices()) != 0 {
			t.Errorf("%q: got %v", text, s.Spec)
		}
	}
}

func TestScheduleMistakesInComposeFiles(t *testing.T) {
	o := write(t, map[string]string{"compose.yaml": `services:
  quotes:
    image: app
    x-warren: {schedule: 5}
  empty:
    image: app
    x-warren: {schedule: }
  keys:
    image: app
    x-warren:
      schedule:
        timezon: Europe/Berlin
        overlap: maybe
  late:
    image: app
    depends_on: [keys]
  labels:
    image: app
    deploy:
      labels:
        - swarm.cronjob.enable=yes
  missing:
    image: app
    deploy:
      labels:
        - swarm.cronjob.enable=true
  none:
    image: app
    deploy:
      labels:
        - swarm.cronjob.enable=true
        - swarm.cronjob.schedule=@daily
        - swarm.cronjob.replicas=none
  a-name-that-has-too-many-characters-for-a-schedule:
    image: app
    x-warren: {schedule: "@daily"}
`})
	_, err := compose.Load(t.Context(), o)
	problems := new(compose.Problems)
	if !errors.As(err, &problems) {
		t.Fatalf("got %v", err)
	}
	var got []string
	for _, p := range problems.List {
		got = append(got, p.String())
	}
	want := []string{
		"compose.yaml:4: service quotes: x-warren.schedule is \"5\": this is only one of five fields: write all of them in quotes, such as '0 3 * * *'",
		"compose.yaml:7: service empty: x-warren.schedule is \"\": the times are empty: write for example '0 3 * * *', or @daily",
		"compose.yaml:11: service keys: x-warren.schedule has no times: add for example cron: '0 3 * * *'",
		"compose.yaml:12: service keys: x-warren.schedule.timezon is \"Europe/Berlin\": unknown setting: did you mean timezone?",
		"compose.yaml:13: service keys: x-warren.schedule.overlap is \"maybe\": must be skip, allow, replace or default",
		"compose.yaml:16: service late: depends_on names keys, which is a schedule and runs only at its times: remove the dependency",
		`compose.yaml:21: service labels: swarm.cronjob.enable is "yes", but must be true or false`,
		"compose.yaml:25: service missing: the label swarm.cronjob.schedule is missing, which says when runs start",
		`compose.yaml:33: service none: swarm.cronjob.replicas is "none", but must be a number of tasks from 1 to 100000`,
		"compose.yaml:34: service a-name-that-has-too-many-characters-for-a-schedule: the schedule is named shop_a-name-that-has-too-many-characters-for-a-schedule, which has 55 characters, but at most 50 are possible: use a shorter name",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
