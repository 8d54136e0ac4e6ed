package netconfig

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceFrontExpectsTasksUnlessScaledToZero(t *testing.T) {
	scaled := func(n uint32) *warrenv1.Service {
		mode := &warrenv1.ServiceSpec_Replicated{Replicated: &warrenv1.ReplicatedMode{Replicas: n}}
		return &warrenv1.Service{Spec: &warrenv1.ServiceSpec{Mode: mode}}
	}
	if !ServiceFront(scaled(1)).GetExpectsTasks() || ServiceFront(scaled(0)).GetExpectsTasks() {
		t.Error("only a service with replicas expects tasks")
	}
	if !ServiceFrontChanged(scaled(1), scaled(0)) || ServiceFrontChanged(scaled(1), scaled(2)) {
		t.Error("the nodes must be informed only of a change from or to 0 replicas")
	}
}

func TestTaskEndpointCrashingAfterShortRuns(t *testing.T) {
	after := func(runs ...time.Duration) *warrenv1.Task {
		status := &warrenv1.TaskStatus{Address: "10.208.0.2", State: warrenv1.TaskState_TASK_STATE_STARTING}
		for _, ran := range runs {
			start := time.Unix(1000, 0)
			status.Incidents = append(status.Incidents, &warrenv1.Incident{
				Kind: warrenv1.IncidentKind_INCIDENT_KIND_EXIT, StartedAt: timestamppb.New(start), At: timestamppb.New(start.Add(ran)),
			})
		}
		return &warrenv1.Task{Status: status}
	}
	const short, long = time.Second, time.Hour
	twice, thrice := after(long, short, short), after(long, short, short, short)
	if TaskEndpoint(twice).GetCrashing() || !TaskEndpoint(thrice).GetCrashing() || !TaskEndpointChanged(twice, thrice) {
		t.Error("the nodes must be informed of the third short run")
	}
	if TaskEndpoint(after(short, short, short, long)).GetCrashing() {
		t.Error("a task that has worked for long counts as crashing")
	}
}
