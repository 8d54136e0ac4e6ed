package api

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/validate"

	"github.com/cuemby/warren/internal/manager/api/audit"
	"github.com/cuemby/warren/internal/manager/requests/clusterops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/access"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ErrLocked is returned by a locked manager for every call that it does not answer (see NewLock).
var ErrLocked = errors.New("this manager is locked and takes no part in its cluster: run `warrenctl cluster unlock` on its machine")

// LockOptions configures a Lock. All fields except AuditFile are required.
type LockOptions struct {
	// Keys accepts the unlock key.
	Keys Locker
	// Describe returns the known facts about the manager while it is locked. The Lock adds the
	// manager's state to the response.
	Describe func() *warrenv1.GetManagerResponse
	// Forget deletes the cluster's data from the manager, for users who have lost the unlock key.
	Forget func() error
	Logger *slog.Logger
	// AuditFile, which may be nil, receives the audit log in JSON, in addition to Logger.
	AuditFile io.Writer
}

// Lock refuses most calls until the manager can read the data of its cluster. After a start, this
// data may be encrypted, until a user enters the cluster's unlock key.
type Lock struct {
	locked http.Handler
	done   chan struct{} // closed by Open
	err    error         // why the manager could not open its data
	opened atomic.Bool
}

// NewLock returns a lock. Until Open is called, its handler describes the manager (GetManager,
// GetVersion), accepts the unlock key, lets users delete the cluster's data from the manager, and
// refuses all other calls with ErrLocked.
func NewLock(o LockOptions) (*Lock, error) {
	validator, err := newValidator()
	if err != nil {
		return nil, err
	}
	l := &Lock{done: make(chan struct{})}
	// A locked manager cannot read which users exist, so only accounts on its own machine can make
	// calls.
	empty := state.NewStore()
	permission := permission{access.NewRules(), empty}
	auditLog := audit.New(permission.rules, o.Logger, o.AuditFile)
	server := connect.NewServer(
		auditLog.Interceptor,
		outcome(o.Logger),
		guard(permission.check),
		guard(permission.recognize),
		guard(whileLocked),
		validate.NewServerInterceptor(validate.WithValidator(validator)),
	)
	warrenv1connect.RegisterManagerServiceHandler(server, &lockedManager{lock: l, o: o})
	warrenv1connect.RegisterClusterServiceHandler(server, &lockedCluster{clusterops.Handler{Store: empty}})
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, codecs(), connecthttp.WithReadMaxBytes(maxRequestBytes))
	refusal := connecthttp.NewErrorWriter()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		audit.Refuse(r.Context(), locked())
		if !refusal.IsSupported(r) {
			http.Error(w, ErrLocked.Error(), http.StatusServiceUnavailable)
			return
		}
		if err := refusal.Write(w, r, locked()); err != nil {
			o.Logger.Debug("the caller did not receive the refusal", "error", err)
		}
	})
	l.locked = auditLog.Handler(mux)
	return l, nil
}

// Open ends the lock if err is nil: from now on, the manager answers all calls. If the manager
// could not read its data, err says why. The lock then stays closed, and the caller of
// UnlockManager receives err. Call Open once.
func (l *Lock) Open(err error) {
	l.err = err
	l.opened.Store(err == nil)
	close(l.done)
}

// Opened reports whether the lock has ended and the manager answers all calls.
func (l *Lock) Opened() bool { return l.opened.Load() }

// Handler returns a handler that passes calls to the handler `next` as soon as the manager is
// unlocked. Until then, it refuses most calls. A nil Lock never refuses a call.
func (l *Lock) Handler(next http.Handler) http.Handler {
	if l == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// If a caller has connected with TLS, the manager already has its private key. It is
		// therefore unlocked, and is reading its data. Wait until it has read the data.
		if r.TLS != nil {
			select {
			case <-l.done:
			case <-r.Context().Done():
				return
			}
		}
		if l.Opened() {
			next.ServeHTTP(w, r)
			return
		}
		l.locked.ServeHTTP(w, r)
	})
}

// await waits until the manager has read its data. It returns an error if the manager could not
// read the data.
func (l *Lock) await(ctx context.Context) error {
	select {
	case <-l.done:
		return l.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// whileLocked refuses the calls that a locked manager does not answer.
func whileLocked(_ context.Context, procedure string) error {
	switch procedure {
	case warrenv1connect.ManagerServiceGetManagerProcedure, warrenv1connect.ManagerServiceUnlockManagerProcedure,
		warrenv1connect.ManagerServiceLeaveManagerProcedure,
		warrenv1connect.ClusterServiceGetVersionProcedure:
		return nil
	}
	return locked()
}

func locked() *connect.Error {
	return rpc.NewError(connect.CodeFailedPrecondition, ErrLocked)
}

// lockedManager answers calls about a manager that waits for its unlock key.
type lockedManager struct {
	warrenv1connect.UnimplementedManagerServiceHandler
	lock *Lock
	o    LockOptions
}

// GetManager implements warrenv1connect.ManagerServiceHandler.
func (h *lockedManager) GetManager(context.Context, *warrenv1.GetManagerRequest) (*warrenv1.GetManagerResponse, error) {
	res := h.o.Describe()
	res.State, res.Problem = warrenv1.ManagerState_MANAGER_STATE_LOCKED, ErrLocked.Error()
	return res, nil
}

// LeaveManager implements warrenv1connect.ManagerServiceHandler. The request must set force,
// because a locked manager cannot notify the other managers.
func (h *lockedManager) LeaveManager(ctx context.Context, req *warrenv1.LeaveManagerRequest) (*warrenv1.LeaveManagerResponse, error) {
	if !req.GetForce() {
		return nil, refusal.Errorf(refusal.NotPossibleNow, "%v first. If the unlock key is lost, run `warrenctl cluster leave --manager --force` on its machine, "+
			"and `warrenctl manager rm` on another manager", ErrLocked)
	}
	if err := h.o.Forget(); err != nil {
		return nil, err
	}
	if err := h.lock.await(ctx); err != nil {
		return nil, err
	}
	return &warrenv1.LeaveManagerResponse{}, nil
}

// lockedCluster answers calls about the cluster of a locked manager. It knows only that the cluster
// exists.
type lockedCluster struct{ clusterops.Handler }

// GetVersion implements warrenv1connect.ClusterServiceHandler.
func (h *lockedCluster) GetVersion(ctx context.Context, req *warrenv1.GetVersionRequest) (*warrenv1.GetVersionResponse, error) {
	res, err := h.Handler.GetVersion(ctx, req)
	if err == nil {
		res.Initialized = true
	}
	return res, err
}

// openingWait limits how long UnlockManager waits until the manager has read its data. Reading a
// large state takes seconds.
const openingWait = time.Minute

// UnlockManager implements warrenv1connect.ManagerServiceHandler. It returns when the manager
// answers all calls.
func (h *lockedManager) UnlockManager(ctx context.Context, req *warrenv1.UnlockManagerRequest) (*warrenv1.UnlockManagerResponse, error) {
	if err := unlock(h.o.Keys, req); err != nil {
		return nil, err
	}
	h.o.Logger.Info("unlocked")
	ctx, cancel := context.WithTimeout(ctx, openingWait)
	defer cancel()
	if err := h.lock.await(ctx); err != nil {
		return nil, err
	}
	return &warrenv1.UnlockManagerResponse{}, nil
}
