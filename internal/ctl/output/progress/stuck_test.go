package progress

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// toldStuck returns a message about a service that counts as stuck from the given time on.
func toldStuck(code warrenv1.ReasonCode, from time.Duration) *warrenv1.WatchServiceResponse {
	m := told(starting)
	m.Progress.StuckReason, m.Progress.StuckAt = &warrenv1.Reason{Code: code, Text: "it fails"}, timestamppb.New(epoch.Add(from))
	return m
}

func TestWaitEndsIfServiceIsStuck(t *testing.T) {
	const (
		noImage = warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND
		exited  = warrenv1.ReasonCode_REASON_CODE_PROGRAM_EXITED
		closed  = warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING
	)
	for name, c := range map[string]struct {
		first  *warrenv1.WatchServiceResponse
		stuck  *warrenv1.WatchServiceResponse // arrives after 70 s
		limits Limits
		ends   time.Duration // 0: never
	}{
		"the image does not exist":                       {told(preparing), toldStuck(noImage, 70*time.Second), Limits{}, 70 * time.Second},
		"a timeout is not awaited":                       {told(preparing), toldStuck(noImage, 70*time.Second), Limits{Timeout: 5 * time.Minute}, 70 * time.Second},
		"the program crashes":                            {told(preparing), toldStuck(exited, 70*time.Second), Limits{}, 70 * time.Second},
		"the user gives the program more time":           {told(preparing), toldStuck(exited, 70*time.Second), Limits{Timeout: 5 * time.Minute}, 5 * time.Minute},
		"the port may still open":                        {told(preparing), toldStuck(closed, 3*time.Minute), Limits{}, 3 * time.Minute},
		"the managers' clock is ahead":                   {told(preparing), toldStuck(closed, time.Hour), Limits{}, 70*time.Second + openTime},
		"stuck before the command, and no new try":       {toldStuck(exited, 0), toldStuck(exited, 0), Limits{}, 0},
		"stuck before the command, and again":            {toldStuck(exited, 0), toldStuck(exited, 70*time.Second), Limits{}, 70 * time.Second},
		"a port that was closed before the command, too": {toldStuck(closed, 0), toldStuck(closed, 0), Limits{}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			tr := NewTracker(web, c.limits, epoch)
			tr.Observe(c.first, nil, epoch)
			if c.ends > 1 {
				verdictIs(t, tr, 69*time.Second, Working)
			}
			tr.Observe(c.stuck, nil, epoch.Add(70*time.Second))
			if c.ends == 0 {
				verdictIs(t, tr, time.Hour, Working)
				return
			}
			if c.ends > 70*time.Second {
				verdictIs(t, tr, c.ends-time.Second, Working)
				if next := tr.Next(); !next.Equal(epoch.Add(c.ends)) {
					t.Errorf("the next verdict is at %v, want %v", next.Sub(epoch), c.ends)
				}
			}
			verdictIs(t, tr, max(c.ends, 70*time.Second), Stuck)
		})
	}
}

func TestStuckServiceRecoversBeforeTimeout(t *testing.T) {
	tr := NewTracker(web, Limits{}, epoch)
	tr.Observe(told(preparing), nil, epoch)
	tr.Observe(toldStuck(warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING, time.Minute), nil, epoch)
	tr.Observe(told(running), nil, epoch.Add(59*time.Second))
	verdictIs(t, tr, 2*time.Minute, Arrived)
}

func TestErrorOfStuckServiceHasCauseAndRemedy(t *testing.T) {
	tr := NewTracker(web, Limits{}, epoch)
	tr.Observe(told(preparing), nil, epoch)
	m := toldStuck(warrenv1.ReasonCode_REASON_CODE_IMAGE_NOT_FOUND, 0)
	tr.process(news{message: m, cause: &warrenv1.Cause{Message: "web.1: image not found", Remedy: "push it"}}, epoch)
	verdict, why := tr.Verdict(epoch)
	if got, want := tr.stuck(why).Error(), "web: 0/1 running: web.1: image not found; push it. Warren keeps trying; to stop this: `warrenctl service rm web`"; verdict != Stuck || got != want {
		t.Errorf("verdict %d, got  %s\nwant %s", verdict, got, want)
	}

	tr = NewTracker(web, Limits{}, epoch)
	tr.Observe(told(preparing), nil, epoch)
	m.Service.Spec.Labels = map[string]string{specs.StackLabel: "shop"}
	tr.Observe(m, nil, epoch) // the managers have not explained it
	if _, why := tr.Verdict(epoch); !strings.Contains(why, "it fails") || !strings.Contains(why, "correct the files of shop") {
		t.Errorf("without a cause: %s", why)
	}
}
