package specflags

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
)

func TestJobFlags(t *testing.T) {
	const none = "restart { condition: RESTART_CONDITION_NONE }"
	for _, c := range []struct {
		args []string
		want string
	}{
		{nil, `replicated_job { replicas: 1 } task { ` + none + ` }`},
		{[]string{"--replicas", "10", "--max-concurrent", "3"}, `replicated_job { replicas: 10 max_concurrent: 3 } task { ` + none + ` }`},
		{[]string{"--mode", "global-job"}, `global_job {} task { ` + none + ` }`},
		{[]string{"--timeout", "1h", "--keep", "0s"}, `replicated_job { replicas: 1 } task { ` + none + ` } job { timeout { seconds: 3600 } keep {} }`},
		{[]string{"--job-timeout", "0s", "--job-keep", "2h"}, `replicated_job { replicas: 1 } task { ` + none + ` } job { keep { seconds: 7200 } }`},
		{[]string{"--retries", "3"}, `replicated_job { replicas: 1 } task { restart { condition: RESTART_CONDITION_ON_FAILURE max_attempts: 3 } }`},
		{[]string{"--retries", "unlimited"}, `replicated_job { replicas: 1 } task { restart { condition: RESTART_CONDITION_ON_FAILURE } }`},
	} {
		j := NewJob()
		parse(t, &j, c.args)
		got, err := j.Spec("work", []string{"now"})
		if err != nil {
			t.Errorf("%q: %v", c.args, err)
			continue
		}
		want := spec(t, c.want)
		want.Task.Container = spec(t, `task { container { image: "work" args: "now" } }`).GetTask().GetContainer()
		if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
			t.Errorf("%q:\n%s", c.args, diff)
		}
	}
}

func TestRunCommandOmitsServiceFlags(t *testing.T) {
	run := NewRun()
	parse(t, &run, []string{"-it", "-e", "A=b", "--network", "shop", "-v", "data:/data", "--constraint", "node.role==worker", "--limit-memory", "64m"})
	for _, o := range run.options {
		for _, path := range []string{"replicated", "global", "update.", "rollback.", "job.", "task.health", "task.restart"} {
			if strings.HasPrefix(o.Path, path) {
				t.Errorf("`run` has the flag --%s", o.name)
			}
		}
	}
	got, err := run.Spec("work", nil)
	if c := got.GetTask().GetContainer(); err != nil || !c.GetStdin() || !c.GetTty() || got.GetReplicatedJob().GetReplicas() != 1 {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestServiceJobModeFlags(t *testing.T) {
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"--mode", "replicated-job"}, `replicated_job { replicas: 1 }`},
		{[]string{"--replicas", "10", "--max-concurrent", "3", "--mode", "replicated-job"}, `replicated_job { replicas: 10 max_concurrent: 3 }`},
		{[]string{"--mode", "global-job", "--job-timeout", "5m"}, `global_job {} job { timeout { seconds: 300 } }`},
	} {
		got, err := create(t, c.args...).Spec("work", nil)
		if err != nil {
			t.Errorf("%q: %v", c.args, err)
			continue
		}
		want := spec(t, c.want)
		want.Task = spec(t, `task { container { image: "work" } }`).GetTask()
		if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
			t.Errorf("%q:\n%s", c.args, diff)
		}
	}
}

func TestInvalidJobFlags(t *testing.T) {
	for args, want := range map[string]string{
		"--mode job":                                         "--mode job: must be replicated, global, replicated-job or global-job",
		"--mode global-job --replicas 2":                     "a global job has one task on each node",
		"--mode global-job --max-concurrent 2":               "--max-concurrent is only for jobs with --mode replicated-job",
		"--max-concurrent 2":                                 "--max-concurrent is only for jobs",
		"--job-timeout 5m":                                   "--job-timeout is only for jobs",
		"--job-keep 5m --mode global":                        "--job-keep is only for jobs",
		"--mode replicated-job --update-order stop-first":    "--update-order is not for jobs",
		"--mode global-job --rollback-parallelism 2":         "--rollback-parallelism is not for jobs",
		"--mode replicated-job --strategy canary --weight 5": "--update-strategy is not for jobs",
	} {
		if _, err := create(t, strings.Fields(args)...).Spec("work", nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", args, err, want)
		}
	}
}

func TestJobUpdateFlags(t *testing.T) {
	s := spec(t, `replicated_job { replicas: 2 } task { container { image: "work" } }`)
	if err := update(t, "--replicas", "5", "--max-concurrent", "1", "--job-keep", "1h").Apply(s); err != nil {
		t.Fatal(err)
	}
	want := spec(t, `replicated_job { replicas: 5 max_concurrent: 1 } task { container { image: "work" } } job { keep { seconds: 3600 } }`)
	if diff := cmp.Diff(want, s, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
}
