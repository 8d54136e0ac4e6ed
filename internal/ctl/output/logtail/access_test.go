package logtail

import (
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestAccessLogInCombinedFormat(t *testing.T) {
	for given, want := range map[string]string{
		`{"time":"2026-11-23T10:00:00.250Z","client":"192.0.2.7","method":"GET","host":"a.test","uri":"/x?y=\"1\"","protocol":"HTTP/2.0","status":200,"sent_bytes":512,"user_agent":"curl/8"}`: `192.0.2.7 - - [23/Nov/2026:10:00:00 +0000] "GET /x?y=\"1\" HTTP/2.0" 200 512 "-" "curl/8"`,
		`{"other":1}`: `{"other":1}`,
		`no JSON`:     `no JSON`,
	} {
		if got := string(combined([]byte(given))); got != want {
			t.Errorf("%s becomes\n%s\nwant\n%s", given, got, want)
		}
	}
}

// The lines of an access log have no task. The lines of each node arrive in the order of their
// times, but lines of different nodes can arrive in any order.
func TestAccessLogLinesOfSeveralNodes(t *testing.T) {
	r := NewResumer(epoch)
	for _, l := range []struct {
		node string
		at   int64
		want bool
	}{{"n1", 5, true}, {"n2", 3, true}, {"n1", 4, false}, {"n2", 4, true}} {
		if got := r.Fresh(&warrenv1.LogLine{NodeHostname: l.node, Time: &timestamppb.Timestamp{Seconds: l.at}}); got != l.want {
			t.Errorf("the line of %s at %d is new: %v", l.node, l.at, got)
		}
	}
}
