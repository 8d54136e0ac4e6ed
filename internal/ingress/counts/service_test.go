package counts

import (
	"net/netip"
	"strconv"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

var (
	epoch   = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	client  = netip.MustParseAddr("192.0.2.1")
	rollout = &warrenv1.ComparedRollout{From: 1, To: 2}
)

// serving returns a service with one task of each revision. The id of a task is its revision.
func serving(compared *warrenv1.ComparedRollout, revisions ...uint64) *warrenv1.WebService {
	group := &warrenv1.WebTaskGroup{Weight: 1}
	for _, r := range revisions {
		group.Tasks = append(group.Tasks, &warrenv1.WebTask{TaskId: strconv.FormatUint(r, 10), Revision: r})
	}
	return &warrenv1.WebService{Compared: compared, Groups: []*warrenv1.WebTaskGroup{group}}
}

func ignore(*Service, time.Duration) {}

func (s *Service) answer(task string, at time.Duration, status int) {
	s.Task(task).Begin(epoch.Add(at)).End(status, client)
}

func TestNothingIsReportedOutsideRollouts(t *testing.T) {
	s := NewService("web", func(*Service, time.Duration) { t.Error("got a request for a report") })
	s.Update(serving(nil, 1, 2))
	s.answer("2", 0, 500)
	s.Update(serving(rollout, 1)) // no new task serves yet
	s.answer("1", 0, 500)
	if r := s.Report(); r != nil {
		t.Errorf("got %v", r)
	}
}

func TestFailuresAreReportedSooner(t *testing.T) {
	var delays []time.Duration
	s := NewService("web", func(_ *Service, delay time.Duration) { delays = append(delays, delay) })
	s.Update(serving(rollout, 1, 2))
	s.Report()
	for _, status := range []int{200, 200, 500, 500, 200} {
		s.answer("2", 0, status)
	}
	if len(delays) != 3 || delays[1] != usualDelay || delays[2] != failureDelay {
		t.Errorf("got the delays %v", delays)
	}
}

func TestRequestCountsInPeriodOfItsStart(t *testing.T) {
	s := NewService("web", ignore)
	s.Update(serving(rollout, 1, 2, 3))
	slow := s.Task("1").Begin(epoch)
	s.answer("3", 0, 500) // neither revision
	s.Update(serving(rollout, 2))
	slow.End(504, client)
	p := s.Report().GetPeriods()
	if len(p) != 2 || p[0].GetShare() != 50 || p[0].GetOld().GetFailed() != 1 || p[0].GetNew().GetRequests() != 0 || p[1].GetShare() != 100 {
		t.Errorf("got %v", p)
	}
	s.Update(serving(&warrenv1.ComparedRollout{From: 1, To: 2, Resumes: 1}, 2))
	if p := s.Report().GetPeriods(); len(p) != 1 {
		t.Errorf("after a resume: got %v", p)
	}
}

func TestOnlyFirstFailuresAreExcused(t *testing.T) {
	s := NewService("web", ignore)
	s.Update(serving(rollout, 2))
	s.answer("2", 0, 500)             // excused
	s.answer("2", time.Second, 503)   // excused
	s.answer("2", time.Second, 500)   // too late for this status
	s.answer("2", time.Second, 404)   // a success
	s.answer("2", 2*time.Second, 503) // after a success
	s.answer("2", 4*time.Second, 200) // not young
	want := &warrenv1.RequestTally{Requests: 6, Failed: 4, Excused: 2, Young: 5, Clients: map[uint32]uint64{clientKey(client): 2}}
	if got := s.Report().GetPeriods()[0].GetNew(); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestHistoryKeepsLastMinutesOfRevision(t *testing.T) {
	s := NewService("web", ignore)
	s.Update(serving(nil, 1))
	for second := range 3600 {
		status := 200
		if second < 3000 || second >= 3597 {
			status = 500
		}
		s.answer("1", time.Duration(second)*time.Second, status)
	}
	for revision := range uint64(20) { // each rollout interrupts the one before
		s.Update(serving(&warrenv1.ComparedRollout{From: 1, To: revision + 2}, revision+2))
	}
	r := s.Report()
	if r.GetEarlier().GetRequests() != 300 || r.GetEarlier().GetFailed() != 3 || r.GetLatest().GetRequests() != 32 || r.GetLatest().GetFailed() != 3 {
		t.Errorf("got %v", r)
	}
	if len(s.histories) > maxRetired+2 {
		t.Errorf("%d histories are kept", len(s.histories))
	}
}

func TestTallyFindsLoudClientAmongMany(t *testing.T) {
	var counted tally
	for i := range 10_000 {
		counted.count(true, netip.AddrFrom4([4]byte{198, 18, byte(i >> 8), byte(i)}))
		if i >= 5000 { // one machine with many addresses
			counted.count(true, netip.MustParseAddr("2001:db8::"+strconv.Itoa(i)))
			counted.count(true, netip.MustParseAddr("2001:db8::1"))
		}
	}
	clients := counted.message().GetClients()
	if got := clients[clientKey(netip.MustParseAddr("2001:db8::"))]; len(clients) > maxClients || got < 10_000 {
		t.Errorf("got %v", clients)
	}
}

func BenchmarkCount(b *testing.B) {
	s := NewService("web", ignore)
	s.Update(serving(rollout, 1, 2))
	task := s.Task("2")
	for b.Loop() {
		task.Begin(time.Now()).End(200, client)
	}
}
