package progress

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// impasse is the managers' finding that a service will probably not reach the requested state until a
// user changes something.
type impasse struct {
	// at is the time from which the finding counts, on the managers' clock.
	at time.Time
	// seen is when the tracker has received the finding.
	seen time.Time
	// old reports whether the finding is from before the command. The user may have removed the cause
	// since then, for example by pushing the image, so the next try decides.
	old bool
}

// observeImpasse updates the impasse from the latest message. The parameter `first` reports whether
// this is the first message about the service.
func (t *Tracker) observeImpasse(first bool, now time.Time) {
	p := t.latest.GetProgress()
	at := p.GetStuckAt().AsTime()
	switch {
	case p.GetStuckReason() == nil:
		t.impasse.seen = time.Time{}
	case t.impasse.seen.IsZero() || !at.Equal(t.impasse.at):
		tries := p.GetStuckReason().GetCode() != warrenv1.ReasonCode_REASON_CODE_NOT_LISTENING
		t.impasse = impasse{at: at, seen: now, old: first && tries || t.impasse.old && at.Equal(t.impasse.at)}
	}
}

// stuckAt returns the time at which the service gets the verdict Stuck because of an impasse. It
// returns the zero time if there is none.
func (t *Tracker) stuckAt() time.Time {
	if t.impasse.seen.IsZero() || t.impasse.old || t.target.Removal || t.lost != "" {
		return time.Time{}
	}
	at := t.impasse.at
	if latest := t.impasse.seen.Add(openTime); at.After(latest) {
		at = latest // the managers' clock is ahead
	}
	if reason.Unstartable(t.latest.GetProgress().GetStuckReason()) {
		return at
	}
	// If the user has set a longer timeout, the program may take that long until it works.
	return times.Later(at, t.began.Add(t.limits.Timeout))
}

// decideStuck sets the verdict of a service that will not reach the requested state by itself. It
// reports whether it has set the verdict.
func (t *Tracker) decideStuck(now time.Time) bool {
	at := t.stuckAt()
	if at.IsZero() || now.Before(at) {
		return false
	}
	name, why := t.target.Name, output.OneLine(t.cause.GetMessage())
	if why == "" {
		why = cmp.Or(t.Reason(), reason.Text(t.latest.GetProgress().GetStuckReason()))
	}
	if remedy := output.OneLine(t.cause.GetRemedy()); remedy != "" {
		why += "; " + remedy
	}
	next := "to stop this: `warrenctl service rm " + name + "`"
	if t.isJob() {
		next = "to stop this: `warrenctl job rm " + name + "`"
	} else if stack := t.latest.GetService().GetSpec().GetLabels()[specs.StackLabel]; stack != "" {
		next = "correct the files of " + stack + ", and deploy them again"
	}
	t.verdict, t.known, t.gist = Stuck, true, "stuck"
	t.why = fmt.Sprintf("%s: %s. Warren keeps trying; %s", t.Counts(), why, next)
	return true
}

// explain requests the most likely cause why a service is stuck, with its remedy. It returns nil if
// the service is not stuck, or if the request fails.
func (c *culprits) explain(ctx context.Context, service *warrenv1.Service, p *warrenv1.ServiceProgress) *warrenv1.Cause {
	if p.GetStuckReason() == nil {
		return nil
	}
	res, err := c.client.Explain.Explain(ctx, &warrenv1.ExplainRequest{
		Object: warrenv1.EventObject_EVENT_OBJECT_SERVICE, Ref: service.GetMeta().GetId(),
	})
	if err != nil || len(res.GetCauses()) == 0 {
		return nil
	}
	return res.GetCauses()[0]
}
