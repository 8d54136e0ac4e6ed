package forward

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
)

const (
	// UnexecutedHeader is "true" in the answer to a call that certainly was not executed. The
	// caller may repeat the call, also on another manager.
	UnexecutedHeader = "Warren-Not-Executed"
	// StaleHeader is "true" in an answer from this manager's own state, which may be outdated.
	StaleHeader = "Warren-Stale"
	// LeaderlessHeader contains the time, in RFC 3339, when the last leader was lost. Answers from
	// a manager's own state have this header. A refusal has this header only if waiting for a
	// leader would not help.
	LeaderlessHeader = "Warren-Leaderless-Since"
)

var (
	errForwarded  = connect.NewError(connect.CodePermissionDenied, "this call concerns only the manager that receives it, so it cannot be forwarded")
	errNotLeading = connect.NewError(connect.CodeUnavailable, "this manager is not the leader: try again, or ask another manager")
)

// refuse answers a call with an error, in the caller's protocol.
func (f *Forwarder) refuse(w http.ResponseWriter, r *http.Request, err error) {
	if failed := new(failure); errors.As(err, &failed) {
		if failed.unexecuted {
			w.Header().Set(UnexecutedHeader, "true")
		}
		err = rpc.NewError(connect.CodeUnavailable, failed)
	}
	if err := f.errors.Write(w, r, err); err != nil {
		f.logger.DebugContext(r.Context(), "the caller did not receive the refusal", "error", err)
	}
}

// refuseUnexecuted refuses a call that certainly was not executed.
func (f *Forwarder) refuseUnexecuted(w http.ResponseWriter, r *http.Request, err error) {
	w.Header().Set(UnexecutedHeader, "true")
	if leaderless := new(leaderless); errors.As(err, &leaderless) {
		w.Header().Set(LeaderlessHeader, leaderless.since.UTC().Format(time.RFC3339))
	}
	f.refuse(w, r, err)
}

// refuseAsOutsider refuses a call to a manager that the cluster does not accept. The marks let the
// caller try the other managers, and not wait for this one. Even reads are refused, because the cluster
// may work, and then this manager's state is only out of date.
func (f *Forwarder) refuseAsOutsider(w http.ResponseWriter, r *http.Request) {
	leader, _ := f.cluster.Leader()
	w.Header().Set(LeaderlessHeader, leader.Since.UTC().Format(time.RFC3339))
	f.refuseUnexecuted(w, r, rpc.NewError(connect.CodeFailedPrecondition, f.cluster.Refusal()))
}

// leaderless is the error for a cluster without a leader. Its text tells the user what to do.
type leaderless struct {
	since        time.Time
	peers        []peerState
	writeFailure error // see Leader
}

// Error implements error.
func (l *leaderless) Error() string {
	var b strings.Builder
	if l.writeFailure != nil {
		if len(l.peers) == 0 {
			return l.writeFailure.Error()
		}
		fmt.Fprintf(&b, "%v. Also, ", l.writeFailure)
	}
	fmt.Fprintf(&b, "the cluster has no leader, since %s ago: its managers, of which most must answer, ", time.Since(l.since).Round(time.Second))
	if len(l.peers) == 0 {
		b.WriteString("do not agree on one")
	} else {
		b.WriteString("seen from here: ")
	}
	for i, p := range l.peers {
		if i > 0 {
			b.WriteString(", ")
		}
		fmt.Fprintf(&b, "%s at %s ", p.Name, p.Addr)
		if p.err == nil {
			b.WriteString("answers")
		} else {
			fmt.Fprintf(&b, "does not (%v)", p.err)
		}
	}
	b.WriteString(": start those that are down; if they are lost for good, run `warrenctl cluster recover` on this machine. Running tasks continue")
	return b.String()
}

// explain returns the error for a call that no manager could answer.
func (f *Forwarder) explain(ctx context.Context, err error) error {
	if !errors.Is(err, errNoLeader) {
		if ctx.Err() != nil {
			return rpc.NewError(connect.CodeCanceled, err)
		}
		return err
	}
	leader, _ := f.cluster.Leader()
	lost := &leaderless{leader.Since, f.probes.check(ctx, f.cluster.Peers(), f.credentials), leader.WriteFailure}
	return rpc.NewError(connect.CodeUnavailable, lost)
}
