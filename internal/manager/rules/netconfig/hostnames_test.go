package netconfig

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func withHostname(name string, revision uint64, template string) *warrenv1.Service {
	return statetest.Replicated(name, 2, func(s *warrenv1.Service) {
		s.Revision, s.Spec.Task.Container.Hostname = revision, template
	})
}

func TestTaskHasHostnameOfItsRevision(t *testing.T) {
	first, second, third := withHostname("mq", 1, "mq-{{.Task.Slot}}"), withHostname("mq", 2, "{{.Node.Hostname}}"), withHostname("mq", 3, "")
	store := statetest.New(t, statetest.Node("n1"), third, statetest.Revision(first), statetest.Revision(second), statetest.Revision(third))
	hostname := Hostnames(store.Snapshot())
	for _, c := range []struct {
		slot     uint32
		revision uint64
		want     string
	}{{1, 1, "mq-1"}, {2, 1, "mq-2"}, {2, 2, "n1"}, {2, 3, ""}, {3, 1, "mq-3"}} {
		if got := hostname(statetest.Task("t", "mq", c.slot, "n1", statetest.Of(c.revision))); got != c.want {
			t.Errorf("slot %d of revision %d: got %q, want %q", c.slot, c.revision, got, c.want)
		}
	}
	if !ServiceFrontChanged(first, second) {
		t.Error("the nodes do not receive a changed template")
	}
}

// BenchmarkTaskEndpoints measures what a new leader computes and sends for each node, with 10,000 tasks.
func BenchmarkTaskEndpoints(b *testing.B) {
	for name, template := range map[string]string{"default hostnames": "", "own hostnames": "rabbit-{{.Task.Slot}}"} {
		b.Run(name, func(b *testing.B) {
			var objects []state.Object
			var tasks []*warrenv1.Task
			for i := range 500 {
				service := withHostname(fmt.Sprintf("s%025d", i), 1, template)
				objects = append(objects, service, statetest.Revision(service), statetest.Node(fmt.Sprintf("n%025d", i)))
				for slot := range 20 {
					node := fmt.Sprintf("n%025d", len(tasks)%500)
					task := statetest.Task(fmt.Sprintf("t%025d", len(tasks)), service.GetMeta().GetId(), uint32(slot+1), node)
					task.Status.Address = "10.208.100.100"
					tasks = append(tasks, task)
				}
			}
			now, size := statetest.New(b, objects...).Snapshot(), 0
			for b.Loop() {
				hostname, all := Hostnames(now), &warrenv1.Endpoints{}
				for _, task := range tasks {
					e := TaskEndpoint(task)
					e.Hostname = hostname(task)
					all.Tasks = append(all.Tasks, e)
				}
				wire, err := proto.Marshal(all)
				if size = len(wire); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(size), "bytes")
		})
	}
}
