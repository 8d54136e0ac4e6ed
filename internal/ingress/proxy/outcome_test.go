package proxy

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// rollOut gives the service `shop` tasks during the rollout from revision 1 to revision 2.
func (in *ingress) rollOut(tasks ...*warrenv1.WebTask) {
	in.Apply(&warrenv1.IngressUpdate{Services: []*warrenv1.WebService{{
		ServiceId: "shop", Compared: &warrenv1.ComparedRollout{From: 1, To: 2}, Groups: []*warrenv1.WebTaskGroup{webGroup(1, tasks...)},
		Routes: []*warrenv1.Route{{
			Host: "shop.test", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP, Timeout: durationpb.New(time.Second), MaxBodyBytes: 4,
		}},
	}}})
}

// counted returns the counts of the first period of the service `shop`.
func (in *ingress) counted() *warrenv1.RequestPeriod {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.updates.services["shop"].counts.Report().GetPeriods()[0]
}

func TestOutcomesOfRequestsAreCounted(t *testing.T) {
	in := newIngress(t)
	_, task := startTask(t, "new", func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/error":
			w.WriteHeader(http.StatusInternalServerError)
		case "/missing":
			w.WriteHeader(http.StatusNotFound)
		case "/crash":
			panic(http.ErrAbortHandler)
		case "/hang":
			<-r.Context().Done()
		}
	})
	task.Revision = 2
	in.rollOut(task)
	var requests, failed uint64
	for _, c := range []struct {
		method, path, body string
		requests, failed   uint64
	}{
		{"GET", "/", "", 1, 0}, {"GET", "/missing", "", 1, 0}, {"GET", "/error", "", 1, 1}, {"POST", "/error", "a", 1, 1},
		{"POST", "/crash", "a", 1, 1}, {"POST", "/hang", "", 1, 1}, {"POST", "/error", "too large", 0, 0},
	} {
		in.do(t, c.method, "shop.test", c.path, strings.NewReader(c.body))
		requests, failed = requests+c.requests, failed+c.failed
		if got := in.counted().GetNew(); got.GetRequests() != requests || got.GetFailed() != failed {
			t.Fatalf("%s %s: got %v, want %d of %d failed", c.method, c.path, got, failed, requests)
		}
	}
}

func TestRetriedRequestsAreCountedIfTaskReceivedThem(t *testing.T) {
	for _, reachable := range []bool{true, false} {
		in := newIngress(t)
		_, old := startTask(t, "old", func(http.ResponseWriter, *http.Request) {})
		server, next := startTask(t, "new", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
		old.Revision, next.Revision = 1, 2
		if !reachable {
			server.Close()
		}
		in.rollOut(old, next)
		for range 40 {
			if status, _ := in.get(t, "shop.test", "/"); status != http.StatusOK {
				t.Fatalf("got the status %d", status)
			}
		}
		got := in.counted()
		if got.GetOld().GetRequests() != 40 || (got.GetNew().GetFailed() > 0) != reachable || got.GetNew().GetRequests() != got.GetNew().GetFailed() {
			t.Errorf("reachable %t: got %v", reachable, got)
		}
	}
}
