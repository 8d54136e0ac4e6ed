package usage

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/agent/runtime"
	"github.com/cuemby/warren/internal/agent/tasks/supervisor"
	"github.com/cuemby/warren/internal/model/figures"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

type noWeb struct{}

func (noWeb) TakeFigures() map[string]figures.Point { return nil }
func (noWeb) TakeRoutes() []*warrenv1.RouteRequests { return nil }

// The task is killed for its memory and restarts in the second minute. Its counters begin again.
func TestRestartCausesNoSpikeButKeepsPeak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, killed := meter(time.Now()), time.Now().Add(90*time.Second+time.Millisecond)
		starts := map[string]time.Time{"old": time.Now().Add(-time.Hour), "new": killed}
		m.sources.Tasks = func() []supervisor.TaskInfo {
			status := &warrenv1.TaskStatus{ContainerId: "old", Pid: 7}
			if time.Now().After(killed) {
				status.ContainerId, status.StartedAt = "new", timestamppb.New(killed)
				status.Incidents = []*warrenv1.Incident{{At: status.GetStartedAt(), Reason: &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_OUT_OF_MEMORY}}}
			}
			return []supervisor.TaskInfo{{ServiceID: "web", Status: status, Spec: &warrenv1.TaskSpec{Limits: &warrenv1.Resources{MemoryBytes: 1 << 30}}}}
		}
		m.sources.Container = func(id string) (runtime.Usage, error) {
			return runtime.Usage{CPU: time.Since(starts[id]) / 4, Memory: 100 << 20, Cache: 36 << 20}, nil
		}
		r := &Reporter{Meter: m, Web: noWeb{}}
		go r.Run(t.Context())
		time.Sleep(121 * time.Second)
		h := &warrenv1.Heartbeat{}
		sent := r.Fill(h, r.Fill(h, 0))
		p := figures.Decode(h.GetMinute().GetServices()["web"])
		if p[figures.CPUPeak] != 250 || p[figures.Memory] != 64<<10 || p[figures.MemoryPeak] != 1<<20 || h.GetMinute().GetAge().AsDuration() != time.Second {
			t.Errorf("the second minute is %v, with the age %v", p.Message(time.Time{}), h.GetMinute().GetAge())
		}
		if r.Fill(h, sent) != sent {
			t.Error("a minute was sent twice")
		}
	})
}

func TestBottlenecksOfMachine(t *testing.T) {
	for want, machine := range map[warrenv1.Bottleneck]Machine{
		warrenv1.Bottleneck_BOTTLENECK_UNSPECIFIED: {Idle: 50, DiskStall: time.Second},
		warrenv1.Bottleneck_BOTTLENECK_PROCESSOR:   {Idle: 2},
		warrenv1.Bottleneck_BOTTLENECK_MEMORY:      {Idle: 2, MemoryStall: 5 * time.Second},
		warrenv1.Bottleneck_BOTTLENECK_DISK:        {Idle: 50, DiskStall: 10 * time.Second},
	} {
		machine.CPUs, machine.Ticks = 2, 100
		if got := loadBetween(&sample{}, &sample{at: time.Time{}.Add(15 * time.Second), machine: machine}); got.GetBottleneck() != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}
