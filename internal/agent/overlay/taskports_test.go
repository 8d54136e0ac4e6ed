package overlay

import (
	"slices"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/listening"
)

func TestTaskServesWhenNecessaryPortsAreOpen(t *testing.T) {
	http, https, ftp := listening.Port{Protocol: listening.TCP, Number: 80}, listening.Port{Protocol: listening.TCP, Number: 443}, listening.Port{Protocol: listening.TCP, Number: 30001}
	type ports = []listening.Port
	type check struct {
		after            time.Duration // since the first check
		closed, replaced ports
		serves           bool
		missing          []string
	}
	for name, c := range map[string]struct {
		serves bool
		all    bool // the replaced task listens on all declared ports
		checks []check
	}{
		"opens all ports at once": {checks: []check{{serves: true}}},
		"opens one after the other": {checks: []check{
			{0, ports{http, https, ftp}, nil, false, nil},
			{time.Millisecond, ports{https, ftp}, nil, false, nil},
			{2 * time.Millisecond, nil, nil, true, nil},
		}},
		"leaves one closed": {checks: []check{
			{0, ports{https}, nil, false, nil},
			{settleTime, ports{https}, nil, true, nil},
		}},
		"opens none": {checks: []check{
			{0, ports{http, https, ftp}, nil, false, nil},
			{missingPause, ports{http, https, ftp}, nil, false, []string{"80/tcp", "443/tcp", "30001/tcp"}},
		}},
		"closes a port later, then all": {serves: true, checks: []check{
			{0, ports{https}, ports{http, https}, true, nil},
			{time.Second, ports{http, https, ftp}, nil, false, nil},
		}},
		"replaces a task with an open port": {all: true, checks: []check{
			{0, ports{https, ftp}, ports{http, https, ftp}, false, nil},
			{time.Hour, ports{https}, ports{http, https, ftp}, false, []string{"443/tcp"}},
			{2 * time.Hour, nil, ports{http, https, ftp}, true, nil},
		}},
		"replaces a task that also leaves the port closed": {checks: []check{
			{0, ports{ftp}, ports{http, https}, false, nil},
			{settleTime, ports{ftp}, ports{http, https}, true, nil},
		}},
		"replaces a task that opens ports on demand": {checks: []check{
			{0, ports{https, ftp}, ports{http, ftp}, false, nil},
			{settleTime, ports{https, ftp}, ports{http, https}, true, nil},
		}},
		"replaces a task with an open port for a long call": {checks: []check{
			{0, ports{https, ftp}, ports{http, ftp}, false, nil},
			{missingPause, ports{https, ftp}, ports{http, ftp}, false, []string{"30001/tcp"}},
			{replaceTime, ports{https, ftp}, ports{http, ftp}, true, nil},
		}},
	} {
		start, j := time.Now(), portJudge{serves: c.serves, opened: c.serves}
		for _, at := range c.checks {
			got := j.judge(3, at.closed, at.replaced, c.all, start.Add(at.after))
			closed := 0
			if at.serves {
				closed = len(at.closed)
			}
			if got.Serves != at.serves || len(got.Closed) != closed || !slices.Equal(got.Missing, at.missing) {
				t.Errorf("%s: after %v: got %+v, want serves %v, missing %v", name, at.after, got, at.serves, at.missing)
			}
		}
	}
}

// A service without published ports also receives connections, from other services. If a user then
// publishes a wrong port, the running tasks of the service must still receive these connections.
func TestPublishedPortWithoutListenerKeepsTaskServing(t *testing.T) {
	start, j := time.Now(), portJudge{}
	wrong, right := listening.Port{Protocol: listening.TCP, Number: 9999}, listening.Port{Protocol: listening.TCP, Number: 8080}
	if got := j.judge(0, nil, nil, false, start); !got.Serves {
		t.Fatalf("without declared ports: %+v", got)
	}
	if got := j.judge(1, []listening.Port{wrong}, nil, false, start.Add(time.Minute)); !got.Serves || len(got.Closed) != 1 {
		t.Errorf("after a wrong port was published: %+v", got)
	}
	if got := j.judge(2, []listening.Port{wrong}, nil, false, start.Add(time.Hour)); !got.Serves || len(got.Closed) != 1 {
		t.Errorf("after the right port was published: %+v", got)
	}
	if got := j.judge(2, []listening.Port{wrong, right}, nil, false, start.Add(2*time.Hour)); got.Serves {
		t.Errorf("after the program has closed its port: %+v", got)
	}
}

func TestTaskWithOnlyUDPPortsServesIfItListensOnTCP(t *testing.T) {
	closed := []listening.Port{{Protocol: listening.UDP, Number: 514}}
	for _, onlyTCP := range []bool{false, true} {
		start, j := time.Now(), portJudge{onlyTCP: onlyTCP}
		for _, after := range []time.Duration{0, udpTime - time.Second, udpTime, time.Hour} {
			if got := j.judge(1, closed, nil, false, start.Add(after)); got.Serves != (onlyTCP && after >= udpTime) {
				t.Errorf("listens on TCP: %t: after %v: got %+v", onlyTCP, after, got)
			}
		}
	}
}
