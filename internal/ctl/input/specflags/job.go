package specflags

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Job has the flags of `job run` or `run` that define the job's spec.
type Job struct{ flags }

// NewJob returns the flags of `job run`.
func NewJob() Job { return Job{newFlags(forJob)} }

// NewRun returns the flags of `run`, which runs a single task.
func NewRun() Job { return Job{newFlags(forRun)} }

// Spec returns the spec that the flags describe, as Create.Spec does. A task that fails is not run
// again, unless the user gives a number of retries.
func (j *Job) Spec(image string, args []string) (*warrenv1.ServiceSpec, error) {
	spec := &warrenv1.ServiceSpec{
		Mode: &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: 1}},
		Task: &warrenv1.TaskSpec{
			Container: &warrenv1.ContainerSpec{Image: image, Args: args},
			Restart:   &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_NONE},
		},
	}
	if err := j.apply(spec); err != nil {
		return nil, err
	}
	return spec, check(nil, spec)
}

// serviceModes returns the kind of a flag that chooses the mode of a service. The function applyMode
// changes the mode, because each mode has a field of its own.
func serviceModes(words ...string) *kind {
	return &kind{
		words: words,
		parse: func(s string) (protoreflect.Value, error) {
			if !slices.Contains(words, s) {
				last := len(words) - 1
				return protoreflect.Value{}, fmt.Errorf("must be %s or %s", strings.Join(words[:last], ", "), words[last])
			}
			return protoreflect.ValueOfString(s), nil
		},
		format: func(v protoreflect.Value) string {
			if v.Message().Descriptor().Name() == "GlobalMode" {
				return "global"
			}
			return "global-job"
		},
	}
}

// applyMode changes the mode of a service and keeps the number of replicas.
func applyMode(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	if _, err := f.parse(c.Set); err != nil {
		return err
	}
	replicas := uint32(1)
	switch was := spec.GetMode().(type) {
	case *warrenv1.ServiceSpec_Replicated:
		replicas = was.Replicated.GetReplicas()
	case *warrenv1.ServiceSpec_ReplicatedJob:
		replicas = was.ReplicatedJob.GetReplicas()
	}
	switch c.text() {
	case "replicated":
		spec.Mode = &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: replicas}}
	case "global":
		spec.Mode = &warrenv1.ServiceSpec_Global{Global: &warrenv1.GlobalMode{}}
	case "replicated-job":
		spec.Mode = &warrenv1.ServiceSpec_ReplicatedJob{ReplicatedJob: &warrenv1.ReplicatedJobMode{Replicas: replicas}}
	case "global-job":
		spec.Mode = &warrenv1.ServiceSpec_GlobalJob{GlobalJob: &warrenv1.GlobalJobMode{}}
	}
	return nil
}

// jobReplicas is the number of tasks of a job. The field `replicated.replicas` defines its flag.
var jobReplicas = &Field{Path: "replicated_job.replicas", Flag: "replicas"}

// applyReplicas sets the number of replicas. For a job, this is the number of tasks that must
// complete, as in Docker. It returns an error for a global service, which has one task on each node.
func applyReplicas(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	switch {
	case spec.GetReplicatedJob() != nil:
		return jobReplicas.write(spec, c)
	case spec.GetGlobalJob() != nil:
		return errors.New("--replicas: a global job has one task on each node; its number cannot be set")
	case spec.GetReplicated() == nil:
		return errors.New("--replicas: a global service has one task on each node; its number cannot be set")
	}
	return f.write(spec, c)
}

func applyMaxConcurrent(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	if spec.GetReplicatedJob() == nil {
		return errors.New("--max-concurrent is only for jobs with --mode replicated-job")
	}
	return f.write(spec, c)
}

func applyJobSetting(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	if !specs.IsJob(spec) {
		return fmt.Errorf("--%s is only for jobs: --mode replicated-job or global-job", f.Flag)
	}
	return f.write(spec, c)
}

func applyRetries(f *Field, spec *warrenv1.ServiceSpec, c Change) error {
	spec.Task.Restart = &warrenv1.RestartPolicy{Condition: warrenv1.RestartCondition_RESTART_CONDITION_ON_FAILURE}
	return f.write(spec, c)
}

// finishJob refuses settings that have no meaning for jobs. Docker refuses the same flags:
// ToServiceMode and ToService in cli/command/service/opts.go of docker/cli.
func finishJob(spec *warrenv1.ServiceSpec, given changes) error {
	if !specs.IsJob(spec) {
		return nil
	}
	for _, f := range fields {
		if _, ok := given[f]; ok && (strings.HasPrefix(f.Path, "update.") || strings.HasPrefix(f.Path, "rollback.")) {
			return fmt.Errorf("--%s is not for jobs: a job has no rollouts, because each change starts a new run", f.Flag)
		}
	}
	return nil
}
