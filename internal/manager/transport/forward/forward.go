package forward

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/cuemby/warren/internal/manager/transport/throttle"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
)

const (
	// defaultElectionWait limits how long a call waits for a leader. Most elections take less than
	// one second. Refusing the call earlier would not help, because the caller could only retry.
	defaultElectionWait = 3 * time.Second
	// A call that was not executed is forwarded again after a pause. The pause doubles from
	// firstPause to lastPause, and ends earlier if the leader changes.
	firstPause = 10 * time.Millisecond
	lastPause  = 250 * time.Millisecond
	// streamsAtOnce is how many streams begin at a time: see package throttle.
	streamsAtOnce = 4
)

// Options configures a Forwarder. All fields except ElectionWait and Observer are required.
type Options struct {
	Cluster Cluster
	// Credentials are this manager's certificate, which the leader checks.
	Credentials *pki.Holder
	// ElectionWait limits how long a call waits for a leader. 0 means three seconds, which is
	// suitable for a LAN.
	ElectionWait time.Duration
	// Observer, which may be nil, is notified of forwarded calls.
	Observer Observer
	Logger   *slog.Logger
}

// Observer is notified of forwarded unary calls. Its methods must return quickly.
type Observer interface {
	// Forwarding is called at each attempt to forward a call to a manager. It may change the header
	// of this attempt. The returned function is called with the attempt's error, or nil if there
	// was none.
	Forwarding(procedure, manager string, header http.Header) (ended func(error))
}

// Forwarder forwards calls to the leader. The caller must close it.
type Forwarder struct {
	handler      http.Handler // answers calls on this manager
	cluster      Cluster
	credentials  *pki.Holder
	observer     Observer
	logger       *slog.Logger
	procedures   map[string]procedure
	rules        access.Rules
	proxy        *httputil.ReverseProxy
	errors       *connecthttp.ErrorWriter
	electionWait time.Duration
	pingTimeout  time.Duration
	probes       probes
	streams      *throttle.Queue
	closed       context.Context // ends when the manager stops
	close        context.CancelCauseFunc

	mu      sync.Mutex
	current *leadership // nil before the first leader is known
}

// errClosing ends forwarded calls when this manager stops.
var errClosing = connect.NewError(connect.CodeUnavailable, "the manager is shutting down: try again")

// New returns a Forwarder. Call its method Handler before the first request arrives.
func New(o Options) *Forwarder {
	f := &Forwarder{
		cluster: o.Cluster, credentials: o.Credentials, observer: o.Observer, logger: o.Logger,
		procedures: procedures(), rules: access.NewRules(), errors: connecthttp.NewErrorWriter(),
		electionWait: cmp.Or(o.ElectionWait, defaultElectionWait), pingTimeout: pingTimeout, probes: probes{timeout: probeTimeout},
		streams: throttle.New(streamsAtOnce),
	}
	f.closed, f.close = context.WithCancelCause(context.Background())
	f.proxy = &httputil.ReverseProxy{
		Rewrite:        rewrite,
		Transport:      transport{},
		FlushInterval:  -1,
		BufferPool:     &buffers{},
		ModifyResponse: checkResponse,
		ErrorHandler:   func(_ http.ResponseWriter, r *http.Request, err error) { attemptOf(r.Context()).err = err },
		ErrorLog:       slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
	}
	return f
}

// Handler returns the handler that forwards calls. Calls that this manager answers itself are
// passed to the handler `next`. Handler must be called only once. A nil Forwarder forwards nothing,
// and its Handler returns `next`. An earlier handler must have identified the caller
// (caller.Identify).
func (f *Forwarder) Handler(next http.Handler) http.Handler {
	if f == nil {
		return next
	}
	f.handler = next
	return f
}

// Run ends the streams to a manager as soon as another manager is the leader. It returns when ctx
// ends.
func (f *Forwarder) Run(ctx context.Context) {
	for {
		_, _, changed := f.leadership()
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Close ends all forwarded calls and closes the connection to the leader.
func (f *Forwarder) Close() {
	f.close(errClosing)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.current != nil && f.current.connection != nil {
		f.current.connection.retire()
	}
}

// ServeHTTP implements http.Handler.
func (f *Forwarder) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p, known := f.procedures[r.URL.Path]
	who := caller.From(r.Context())
	switch {
	case !known: // health checks, reflection, or an unknown path
		f.handler.ServeHTTP(w, r)
	case p.here && who.Via != "":
		f.refuse(w, r, errForwarded)
	case p.here, f.rules.Check(who, p.name) != nil: // the API refuses a caller without permission
		f.handler.ServeHTTP(w, r)
	case who.Via != "":
		f.serveForwarded(w, r, p)
	default:
		f.serve(w, r, p)
	}
}

// serveForwarded answers a call from another manager that regards this manager as the leader. Such
// a call is never forwarded to a third manager.
func (f *Forwarder) serveForwarded(w http.ResponseWriter, r *http.Request, p procedure) {
	f.awaitTurn(r.Context(), p)
	if _, now, _ := f.leadership(); now != nil && now.leader.Here {
		f.serveHere(w, r, p, now)
		return
	}
	f.refuseUnexecuted(w, r, errNotLeading)
}

// serve forwards a call to the leader, or answers the call here if this manager is the leader. If
// there is no leader, serve waits for one.
func (f *Forwarder) serve(w http.ResponseWriter, r *http.Request, p procedure) {
	ctx, deadline := r.Context(), time.Now().Add(f.electionWait)
	var body body
	for pause := firstPause; ; pause = min(2*pause, lastPause) {
		now, err := f.awaitLeader(ctx, deadline)
		if err == nil && p.stream {
			arrived := time.Now()
			f.awaitTurn(ctx, p)
			deadline = deadline.Add(time.Since(arrived))
			now, err = f.awaitLeader(ctx, deadline)
		}
		switch {
		case errors.Is(err, errNoLeader) && f.cluster.Refusal() != nil:
			f.refuseAsOutsider(w, r)
			return
		case errors.Is(err, errNoLeader) && p.stale:
			f.serveStale(w, r, body)
			return
		case err != nil:
			f.refuseUnexecuted(w, r, f.explain(ctx, err))
			return
		case now.leader.Here:
			f.serveHere(w, body.attach(r), p, now)
			return
		}
		if body.source == nil {
			if body, err = readBody(r, p); err != nil {
				f.refuseUnexecuted(w, r, rpc.NewError(connect.CodeCanceled, err))
				return
			}
		}
		failed := f.forward(w, r, p, now, &body, deadline)
		late := time.Now().After(deadline)
		switch {
		case failed == nil:
			return
		case ctx.Err() != nil:
			f.refuse(w, r, rpc.NewError(connect.CodeCanceled, ctx.Err()))
			return
		case late, !failed.unexecuted && !p.read, failed.unexecuted && !body.repeatable():
			f.refuse(w, r, failed)
			return
		}
		f.logger.DebugContext(ctx, "forwarding a call again", "rpc", p.name, "manager", now.leader.ID, "error", failed.err)
		_, _, changed := f.leadership()
		if err := wait(ctx, changed, pause); err != nil {
			f.refuse(w, r, rpc.NewError(connect.CodeCanceled, err))
			return
		}
	}
}

// awaitTurn delays a stream while many others begin. After an election, the sessions of all agents begin at
// the same time.
func (f *Forwarder) awaitTurn(ctx context.Context, p procedure) {
	if p.stream {
		f.streams.Wait(ctx.Done())
	}
}

// serveHere answers a call on this manager, which is the leader. Streams end when this manager
// loses the leadership.
func (f *Forwarder) serveHere(w http.ResponseWriter, r *http.Request, p procedure, now *leadership) {
	if !p.stream {
		f.handler.ServeHTTP(w, r)
		return
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	defer context.AfterFunc(now.over, func() { cancel(context.Cause(now.over)) })()
	f.handler.ServeHTTP(w, r.WithContext(ctx))
}
