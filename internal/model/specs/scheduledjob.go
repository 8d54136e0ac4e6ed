package specs

import (
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ScheduleLabel is the label that contains the name of the schedule that has started a job.
const ScheduleLabel = "warren.schedule"

// ScheduledJob returns the spec of the job that the run of a schedule with the given number starts.
func ScheduledJob(schedule *warrenv1.ScheduleSpec, number uint64) *warrenv1.ServiceSpec {
	spec := proto.CloneOf(schedule.GetJob())
	spec.Name = fmt.Sprintf("%s-%d", schedule.GetName(), number)
	if spec.Labels == nil {
		spec.Labels = map[string]string{}
	}
	spec.Labels[ScheduleLabel] = schedule.GetName()
	if spec.Job == nil {
		spec.Job = &warrenv1.JobPolicy{}
	}
	if spec.Job.Keep == nil { // without a time, the jobs of a stack would be kept forever
		spec.Job.Keep = durationpb.New(DefaultJobKeep)
	}
	return spec
}
