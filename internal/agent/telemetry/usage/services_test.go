package usage

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestServiceUsageAndItsHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		m := meter(began)
		m.sources.Requests = func() map[string]Requests {
			ms := uint64(time.Since(began).Milliseconds())
			return map[string]Requests{"web-id": {All: ms / 10, Errors: ms / 100}, "elsewhere-id": {All: ms}}
		}
		go m.Record(t.Context())
		time.Sleep(3*time.Minute + time.Second)
		first := func(what *warrenv1.UsagePurpose) (got *warrenv1.NodeUsage) {
			m.Watch(t.Context(), what, func(u *warrenv1.NodeUsage) error {
				got = u
				return errors.New("enough")
			})
			return got
		}

		got := first(&warrenv1.UsagePurpose{ByService: true, ServiceId: "web-id"})
		if len(got.GetHistory()) != 3 || len(got.GetTasks()) != 0 {
			t.Fatalf("got %v, want three minutes and no tasks", got)
		}
		want := &warrenv1.ServiceUsage{ServiceId: "web-id", NanoCpus: 25e7, MemoryBytes: 64 << 20, RequestsPerSecond: 100, ErrorsPerSecond: 10}
		for _, u := range append(got.GetHistory(), got) {
			if len(u.GetServices()) != 1 || !proto.Equal(u.GetServices()[0], want) {
				t.Errorf("got %v, want %v", u.GetServices(), want)
			}
		}
		if got := first(&warrenv1.UsagePurpose{ByService: true}); len(got.GetServices()) != 3 || len(got.GetHistory()) != 0 {
			t.Errorf("all services: got %v, want db, web and the service on other nodes, without a history", got)
		}
		if got := first(&warrenv1.UsagePurpose{MachinesOnly: true}); len(got.GetHistory()[0].GetServices()) != 0 {
			t.Errorf("the history of the machine contains services: %v", got)
		}
	})
}

func TestFirstRequestRatesCoverUnfinishedMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		m := meter(began)
		m.sources.Requests = func() map[string]Requests {
			seconds := uint64(time.Since(began).Seconds())
			return map[string]Requests{"web-id": {All: seconds, Errors: seconds}}
		}
		go m.Record(t.Context())
		for _, wait := range []time.Duration{36 * time.Second, 24 * time.Second} {
			time.Sleep(wait)
			m.Watch(t.Context(), &warrenv1.UsagePurpose{ByService: true, ServiceId: "web-id"}, func(u *warrenv1.NodeUsage) error {
				if got := u.GetServices()[0]; got.GetErrorsPerSecond() < 0.9 || got.GetErrorsPerSecond() > 1.1 {
					t.Errorf("after %v: got %v, want one error a second", time.Since(began), got)
				}
				return errors.New("enough")
			})
		}
	})
}
