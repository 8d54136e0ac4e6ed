package requestcheck

import (
	"testing"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// counted returns requests of which each client has failed some.
func counted(requests uint64, failedByClient ...uint64) *warrenv1.RequestTally {
	t := &warrenv1.RequestTally{Requests: requests, Clients: map[uint32]uint64{}}
	for client, failed := range failedByClient {
		t.Failed += failed
		t.Clients[uint32(client)] = failed
	}
	return t
}

func at(share uint32, next, old *warrenv1.RequestTally) *warrenv1.RequestPeriod {
	return &warrenv1.RequestPeriod{Share: share, New: next, Old: old}
}

func during(periods ...*warrenv1.RequestPeriod) *warrenv1.RequestCounts {
	return &warrenv1.RequestCounts{Periods: periods, Earlier: counted(5000), Latest: counted(32)}
}

func after(earlier, latest, next *warrenv1.RequestTally) *warrenv1.RequestCounts {
	return &warrenv1.RequestCounts{Periods: []*warrenv1.RequestPeriod{at(100, next, nil)}, Earlier: earlier, Latest: latest}
}

func TestCompareVerdicts(t *testing.T) {
	young := counted(1000, 30, 30, 30)
	young.Young = 1000
	for _, c := range []struct {
		name   string
		counts *warrenv1.RequestCounts
		want   warrenv1.RequestVerdict
	}{
		{"no requests", during(), tooFew},
		{"few requests", during(at(50, counted(9), counted(11))), tooFew},
		{"no failures", during(at(50, counted(90), counted(110))), notWorse},
		{"clearly worse", during(at(10, counted(40, 5, 5, 4), counted(410))), worse},
		{"four failures", during(at(1, counted(4, 1, 1, 1, 1), counted(410))), suspect},
		{"five failures", during(at(1, counted(5, 2, 1, 1, 1), counted(410))), worse},
		{"perhaps chance", during(at(50, counted(12, 2, 2, 2), counted(12))), suspect},
		{"both fail", during(at(50, counted(90, 20, 20, 10), counted(90, 15, 15, 15))), notWorse},
		{"new revision repairs a part", during(at(50, counted(90, 15, 15, 15), counted(90, 30, 30, 30))), notWorse},
		{"one client", during(at(50, counted(200, 100), counted(200))), fewClients},
		{"two clients", during(at(50, counted(200, 50, 50), counted(200))), fewClients},
		{"one client and a few others", during(at(50, counted(900, 500, 1, 1, 1), counted(900))), fewClients},
		{"one client hides nothing", during(at(50, counted(900, 500, 60, 60, 60), counted(900, 500))), worse},
		{"tiny difference", during(at(50, counted(1e6, 4e3, 4e3, 4e3), counted(1e6, 1e3))), notWorse},
		{"small difference", during(at(50, counted(1000, 30, 30, 30), counted(1000))), worse},
		{"small difference of young tasks", during(at(50, young, counted(1000))), notWorse},
		{"database fails late", during(at(10, counted(50), counted(450)), at(90, counted(90, 30, 30, 30), counted(10, 4, 3, 3))), notWorse},
		{"database fails after the last old task", during(at(50, counted(50), counted(50)), at(100, counted(90, 30, 30, 30), nil)), notWorse},
		{"worse than before", after(counted(5000), counted(32), counted(20, 4, 3, 3)), worse},
		{"no requests before", after(nil, nil, counted(90, 30, 30, 30)), tooFew},
		{"failures began before", after(counted(5000, 2, 2, 1), counted(32, 5), counted(90, 30, 30, 30)), oldFailing},
		{"failures began long before", after(counted(500, 20, 20, 20), counted(32, 9), counted(300, 30, 30, 30)), suspect},
	} {
		if got := Compare([]*warrenv1.RequestCounts{c.counts}); got.GetVerdict() != c.want {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestCompareAddsUpNodes(t *testing.T) {
	one := during(at(10, counted(4, 1, 1), counted(40)))
	other := during(at(10, counted(6, 0, 1, 2), counted(50)), at(20, counted(3, 1), counted(12)))
	want := &warrenv1.RequestComparison{Verdict: worse, NewRequests: 13, NewFailed: 6, OldRequests: 102}
	if got := Compare([]*warrenv1.RequestCounts{one, other}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// No counts that a node can send stop the leader, or cause a rollback without enough failures.
func FuzzCompare(f *testing.F) {
	f.Add(uint32(50), uint64(40), uint64(14), uint64(0), uint64(410), uint64(0), uint64(5))
	f.Add(uint32(100), uint64(1<<63), uint64(1<<62), uint64(7), uint64(1), uint64(1<<64-1), uint64(1<<64-1))
	f.Add(uint32(1), uint64(5), uint64(9), uint64(9), uint64(3), uint64(0), uint64(0))
	f.Fuzz(func(t *testing.T, share uint32, requests, failed, excused, oldRequests, oldFailed, n uint64) {
		next := &warrenv1.RequestTally{Requests: requests, Failed: failed, Excused: excused, Young: n, Clients: map[uint32]uint64{1: n, 2: 1, 3: 1}}
		old := &warrenv1.RequestTally{Requests: oldRequests, Failed: oldFailed, Clients: map[uint32]uint64{1: n}}
		m := &warrenv1.RequestCounts{Periods: []*warrenv1.RequestPeriod{at(share, next, old)}, Earlier: old, Latest: counted(n, excused)}
		if c := Compare([]*warrenv1.RequestCounts{m}); c.GetVerdict() == worse && (c.GetNewFailed() < minFailures || c.GetOldRequests() == 0) {
			t.Errorf("got %v", c)
		}
	})
}
