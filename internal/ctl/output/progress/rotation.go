package progress

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// shownPending is how many of the members that have not renewed their certificates are named.
const shownPending = 5

// FollowRotation shows the progress of a CA rotation that has started. It returns nil when the
// rotation has ended, and an error if it exceeds the limits. When ctx ends, it prints that the
// rotation continues, and returns failure.ErrInterrupted.
func FollowRotation(ctx context.Context, c *client.Client, s *output.Streams, begun *warrenv1.Trust, limits Limits) error {
	watching, stop := context.WithCancel(ctx)
	inbox := make(chan trustNews)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		watchTrust(watching, c, inbox)
	}()
	err := lookAtRotation(ctx, s, newRotation(begun, limits, s.Now()), inbox)
	stop()
	<-ended
	return err
}

// lookAtRotation shows the progress until the rotation has ended. It returns an error if a limit is
// exceeded, the managers report an error or ctx ends.
func lookAtRotation(ctx context.Context, s *output.Streams, r *rotation, inbox <-chan trustNews) error {
	var pic rotationPicture = &rotationJournal{stream: s.Err}
	if s.Err.Terminal {
		pic = &rotationBar{screen: screen{stream: s.Err}}
	}
	alarm := time.NewTimer(time.Hour)
	defer alarm.Stop()
	for {
		now := s.Now()
		again := pic.draw(r, now)
		if r.ended() {
			return nil
		}
		if why := r.stuck(now); why != "" {
			return fmt.Errorf("the CA rotation is not complete %s: %s; it continues: see `warrenctl cluster ca ls`", why, strings.Join(append([]string{r.counts()}, r.waiting()...), "; "))
		}
		if next := r.next(); again.IsZero() || !next.IsZero() && next.Before(again) {
			again = next
		}
		alarm.Stop()
		if !again.IsZero() {
			alarm.Reset(max(0, again.Sub(now)))
		}
		select {
		case <-ctx.Done():
			if s.Err.Terminal {
				s.Err.Printf("") // end the line on which the terminal has printed ^C
			}
			s.Err.Printf("Stopped watching; the CA rotation continues. See its progress with `warrenctl cluster ca ls`.")
			return failure.ErrInterrupted
		case <-alarm.C:
		case n := <-inbox:
			if n.err != nil {
				return n.err
			}
			r.observe(n.trust, s.Now())
		}
	}
}

// rotation contains what is known about a CA rotation. Callers pass the current time to its
// methods.
type rotation struct {
	limits   Limits
	began    time.Time
	improved time.Time
	ordered  string // digest of the new CA
	latest   *warrenv1.Trust
	nearest  int // the lowest number of members so far that had not renewed their certificates
	lost     bool
}

func newRotation(begun *warrenv1.Trust, limits Limits, now time.Time) *rotation {
	return &rotation{
		limits: limits, began: now, improved: now, latest: begun,
		ordered: begun.GetAuthorities()[0].GetDigest(), nearest: len(begun.GetPending()),
	}
}

// observe processes the current state of the CAs; nil means that the manager cannot be reached.
func (r *rotation) observe(t *warrenv1.Trust, now time.Time) {
	r.lost = t == nil
	if t == nil || len(t.GetAuthorities()) == 0 {
		return
	}
	r.latest = t
	if left := len(t.GetPending()); left < r.nearest {
		r.nearest, r.improved = left, now
	}
}

// ended reports whether the rotation has ended: the old CA was removed, or the newest CA belongs to
// another rotation, which can start only after this one has ended.
func (r *rotation) ended() bool {
	all := r.latest.GetAuthorities()
	return len(all) == 1 || all[0].GetDigest() != r.ordered
}

// stuck returns why the command stops waiting for the rotation; empty if it continues to wait.
func (r *rotation) stuck(now time.Time) string {
	switch {
	case r.limits.Timeout > 0 && !now.Before(r.began.Add(r.limits.Timeout)):
		return "within " + r.limits.Timeout.String()
	case r.limits.Stall > 0 && !now.Before(r.improved.Add(r.limits.Stall)):
		return "and made no progress for " + r.limits.Stall.String()
	}
	return ""
}

// next returns the time at which the result of the method `stuck` can change although nothing new
// was observed. It returns the zero time if there is no such time.
func (r *rotation) next() time.Time {
	timeout, stall := after(r.began, r.limits.Timeout, r.limits.Timeout > 0), after(r.improved, r.limits.Stall, r.limits.Stall > 0)
	if timeout.IsZero() || !stall.IsZero() && stall.Before(timeout) {
		return stall
	}
	return timeout
}

// counts returns a short summary of the progress.
func (r *rotation) counts() string { return RenewedOf(r.latest) }

// waiting returns the members for which the rotation waits, and what users can do about them.
func (r *rotation) waiting() []string {
	if r.lost {
		return []string{"lost the connection to the manager; trying again"}
	}
	return WaitingFor(r.latest)
}

// RenewedOf returns a short summary of the progress of a CA rotation.
func RenewedOf(t *warrenv1.Trust) string {
	return fmt.Sprintf("%d/%d renewed", t.GetRenewed(), int(t.GetRenewed())+len(t.GetPending()))
}

// WaitingFor returns the members that delay a CA rotation, and what users can do about them.
func WaitingFor(t *warrenv1.Trust) []string {
	var up, down []string
	for _, p := range t.GetPending() {
		kind, remove := "agent", "node"
		if p.GetRole() == warrenv1.Role_ROLE_MANAGER {
			kind, remove = "manager", "manager"
		}
		name := output.OneLine(p.GetHostname())
		if name == "" {
			name = view.ShortID(output.OneLine(p.GetId()))
		}
		if p.GetDown() {
			down = append(down, fmt.Sprintf("%s %s is down: start it again, or remove it with `warrenctl %s rm %s`", kind, name, remove, name))
		} else {
			up = append(up, kind+" "+name)
		}
	}
	var said []string
	if len(up) > 0 {
		said = append(said, "waiting for "+strings.Join(first(up, shownPending, "and %d more"), ", "))
	}
	return append(said, first(down, shownPending, "and %d more are down")...)
}

// first shortens a list to a given number of elements. If it leaves out any, it appends an element
// with their number, such as "and 3 more".
func first(all []string, few int, more string) []string {
	if len(all) <= few {
		return all
	}
	return append(all[:few:few], fmt.Sprintf(more, len(all)-few))
}

// rotationPicture shows the progress of a CA rotation. The method draw returns the time at which it
// must be called again even if nothing has changed, or the zero time if this is not necessary.
type rotationPicture interface {
	draw(r *rotation, now time.Time) time.Time
}

// rotationBar shows a progress bar and redraws it in place.
type rotationBar struct{ screen }

func (b *rotationBar) draw(r *rotation, _ time.Time) time.Time {
	full, colour, status := 0, output.Warning, r.counts()
	if all := int(r.latest.GetRenewed()) + len(r.latest.GetPending()); all > 0 {
		full = int(r.latest.GetRenewed()) * barWidth / all
	}
	var lines []string
	if r.ended() {
		full, colour, status = barWidth, output.Good, "done"
	} else {
		for _, said := range r.waiting() {
			lines = append(lines, "    "+b.stream.Paint(output.Faint, said))
		}
	}
	b.show(append([]string{fmt.Sprintf("CA  %s%s  %s", b.stream.Paint(colour, strings.Repeat("━", full)),
		b.stream.Paint(output.Faint, strings.Repeat("─", barWidth-full)), status)}, lines...))
	return time.Time{}
}

// rotationJournal prints a line when something has changed. If only a number has changed, the time
// between two lines grows.
type rotationJournal struct {
	stream  output.Stream
	printed bool
	line    string
	down    string // members that are down, and other problems that are printed at once
	at      time.Time
	gap     time.Duration
}

func (j *rotationJournal) draw(r *rotation, now time.Time) time.Time {
	if r.ended() {
		j.stream.Printf("CA: replaced, done")
		return time.Time{}
	}
	waiting := r.waiting()
	line := strings.Join(append([]string{r.counts()}, waiting...), "; ")
	down := strings.Join(slices.DeleteFunc(waiting, func(w string) bool { return strings.HasPrefix(w, "waiting for") }), "; ")
	if line == j.line {
		return time.Time{}
	}
	switch due := j.at.Add(j.gap); {
	case !j.printed || down != j.down && down != "":
		j.gap = countGap
	case now.Before(due):
		return due
	default:
		j.gap = min(2*j.gap, countGapMax)
	}
	j.stream.Printf("CA: %s", line)
	j.printed, j.line, j.down, j.at = true, line, down, now
	return time.Time{}
}

// trustNews is a message about the state of the CAs. If both fields are nil, the manager cannot be
// reached.
type trustNews struct {
	trust *warrenv1.Trust
	err   error
}

// watchTrust sends the state of the CAs to the inbox until ctx ends or the manager has been
// unreachable for too long.
func watchTrust(ctx context.Context, c *client.Client, inbox chan<- trustNews) {
	tell := func(n trustNews) {
		select {
		case inbox <- n:
		case <-ctx.Done():
		}
	}
	var resumption client.Resumption
	for ctx.Err() == nil {
		resumption.Open()
		err := readTrust(ctx, c, func(t *warrenv1.Trust) {
			resumption.Heard()
			tell(trustNews{trust: t})
		})
		if err = resumption.Broke(ctx, err, func() { tell(trustNews{}) }); err != nil {
			tell(trustNews{err: err})
			return
		}
	}
}

// readTrust opens the stream and passes on its messages. It never returns nil.
func readTrust(ctx context.Context, c *client.Client, pass func(*warrenv1.Trust)) error {
	stream, err := c.Trust.WatchTrust(ctx, &warrenv1.WatchTrustRequest{})
	if err != nil {
		return err
	}
	defer stream.Close()
	for msg, err := range rpc.Messages(stream) {
		if err != nil {
			return err
		}
		pass(msg.GetTrust())
	}
	// A manager that shuts down may end its streams without an error.
	return connect.NewError(connect.CodeUnavailable, "the manager closed the stream")
}
