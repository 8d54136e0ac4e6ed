package progress

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// toldClosed returns a message about a running task. At the time `epoch`, the task's program has
// run for a given time, and it does not listen on the given ports.
func toldClosed(ran time.Duration, closed ...string) *warrenv1.WatchServiceResponse {
	m := told(running)
	m.Service.Spec.Endpoint = &warrenv1.EndpointSpec{}
	for _, target := range []uint32{80, 9999, 30000, 30001, 30002} {
		m.Service.Spec.Endpoint.Ports = append(m.Service.Spec.Endpoint.Ports, &warrenv1.PortSpec{Target: target})
	}
	m.Service.Spec.Endpoint.Ports = append(m.Service.Spec.Endpoint.Ports, &warrenv1.PortSpec{Target: 514, Protocol: warrenv1.Protocol_PROTOCOL_UDP})
	if len(closed) > 0 {
		m.Progress.Reason, m.Progress.ReasonTaskId = "runs, but does not listen on "+strings.Join(closed, ", ")+" yet", "t1"
		m.Progress.ReasonAt = timestamppb.New(epoch.Add(-ran))
		m.Progress.ReasonDetails = &warrenv1.Reason{
			Code:    warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING,
			Details: &warrenv1.Reason_Listening{Listening: &warrenv1.ListeningReason{Ports: closed}},
		}
	}
	return m
}

func TestServiceUpdateFailsIfAddedPortClosed(t *testing.T) {
	order := web
	order.Ports, order.Running = []string{"9999/tcp"}, true
	tr := NewTracker(order, Limits{Monitor: time.Second}, epoch)
	tr.Observe(toldClosed(time.Hour), nil, epoch)
	verdictIs(t, tr, time.Second, Working) // the node has not reported yet
	tr.Observe(toldClosed(time.Hour, "9999/tcp"), nil, epoch.Add(time.Second))
	verdictIs(t, tr, 1900*time.Millisecond, Working)
	if got := tr.Reason(); got != "runs, but does not listen on 9999/tcp yet" {
		t.Errorf("got reason %q on the screen", got)
	}
	if next := tr.Next(); !next.Equal(epoch.Add(reportTime)) {
		t.Errorf("got next verdict at %v, want %v", next, epoch.Add(reportTime))
	}
	verdictIs(t, tr, reportTime, Stuck)
	if err := tr.stuck(tr.why).Error(); !strings.HasPrefix(err, "web: does not listen on 9999/tcp, ") || !strings.Contains(err, "service update web --publish-rm 9999`") {
		t.Errorf("got error %q", err)
	}
}

func TestServiceUpdateWaitsUntilPortIsOpen(t *testing.T) {
	order := web
	order.Ports = []string{"80/tcp", "9999/tcp"}
	tr := NewTracker(order, Limits{Monitor: time.Second}, epoch)
	tr.Observe(toldClosed(0, "9999/tcp"), nil, epoch)
	verdictIs(t, tr, openTime-time.Second, Working)
	if next := tr.Next(); !next.Equal(epoch.Add(openTime)) {
		t.Errorf("got next verdict at %v, want %v", next, epoch.Add(openTime))
	}
	tr.Observe(toldClosed(0), nil, epoch.Add(openTime-time.Second))
	verdictIs(t, tr, openTime-time.Second, Arrived)

	tr = NewTracker(order, Limits{Monitor: time.Second}, epoch)
	tr.Observe(toldClosed(0, "9999/tcp"), nil, epoch)
	verdictIs(t, tr, openTime, Stuck)

	tr = NewTracker(order, Limits{Monitor: time.Second, Timeout: time.Hour}, epoch)
	tr.Observe(toldClosed(0, "9999/tcp"), nil, epoch)
	verdictIs(t, tr, time.Hour-time.Second, Working)
	verdictIs(t, tr, time.Hour, Stuck)
}

func TestServiceUpdateSucceedsWithClosedPortRange(t *testing.T) {
	order := web
	order.Ports = []string{"80/tcp", "30000/tcp", "30001/tcp", "30002/tcp"}
	tr := NewTracker(order, Limits{Monitor: time.Second}, epoch)
	tr.Observe(toldClosed(0, "30000/tcp", "30001/tcp", "30002/tcp"), nil, epoch)
	if got := tr.Reason(); got != "" {
		t.Errorf("got reason %q on the screen, want none", got)
	}
	verdictIs(t, tr, time.Second, Arrived)
	if !strings.HasPrefix(tr.hint, "web does not listen on 30000-30002/tcp yet.") {
		t.Errorf("got hint %q", tr.hint)
	}
	// The command has not published this port, so it does not matter that the port is closed.
	tr = NewTracker(web, Limits{Monitor: time.Second}, epoch)
	tr.Observe(toldClosed(0, "9999/tcp"), nil, epoch)
	verdictIs(t, tr, time.Second, Arrived)
	if tr.hint != "" {
		t.Errorf("got hint %q, want none", tr.hint)
	}
}

func TestServiceUpdateSucceedsWithClosedUDPPort(t *testing.T) {
	order := web
	order.Ports = []string{"80/tcp", "514/udp"}
	tr := NewTracker(order, Limits{Monitor: time.Second}, epoch)
	tr.Observe(toldClosed(0, "514/udp"), nil, epoch)
	verdictIs(t, tr, time.Second, Arrived)
	if !strings.HasPrefix(tr.hint, "web does not listen on 514/udp yet.") {
		t.Errorf("got hint %q", tr.hint)
	}
	tr = NewTracker(order, Limits{Monitor: time.Second}, epoch)
	tr.Observe(toldClosed(0, "80/tcp", "514/udp"), nil, epoch)
	verdictIs(t, tr, openTime, Stuck)
}

func TestFindPortsAddedByServiceUpdate(t *testing.T) {
	before := &warrenv1.ServiceSpec{Endpoint: &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Published: 80, Target: 8080}}}}
	after := &warrenv1.ServiceSpec{
		Endpoint: &warrenv1.EndpointSpec{Ports: []*warrenv1.PortSpec{{Published: 81, Target: 8080}, {Target: 53, Protocol: warrenv1.Protocol_PROTOCOL_UDP}}},
		Task:     &warrenv1.TaskSpec{HostPorts: []*warrenv1.PortSpec{{Target: 9100}, {Published: 9100, Target: 9100}}},
	}
	if got, want := AddedPorts(before, after), []string{"53/udp", "9100/tcp"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
