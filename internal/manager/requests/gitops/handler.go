package gitops

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Handler answers the calls about followed stacks. Its method Run is the leader's worker.
type Handler struct {
	Store     *state.Store
	Write     requests.Writer
	Authority *authority.Authority
	// Resolve looks up the image for which a commit waits.
	Resolve func(context.Context, *warrenv1.ResolveImageRequest) (*warrenv1.ResolveImageResponse, error)
	// API answers the calls of the deploy unit. It takes the caller from the request's context.
	API    http.Handler
	Logger *slog.Logger

	limits sync.Map // see acquire
}

var _ warrenv1connect.GitServiceHandler = (*Handler)(nil)

// followed returns a stack that follows a branch, or an error for users.
func followed(s state.Snapshot, name string) (*warrenv1.Stack, error) {
	stack, err := stackops.FindStack(s, name)
	if err == nil && stack.GetFollow() == nil {
		return nil, refusal.NotPossible("stack %s follows no repository: an operator can run `warrenctl stack follow %[1]s URL`", name)
	}
	return stack, err
}

// SyncStack implements warrenv1connect.GitServiceHandler.
func (h *Handler) SyncStack(ctx context.Context, req *warrenv1.SyncStackRequest, stream warrenv1connect.GitServiceSyncStackServerStream) error {
	before, err := followed(h.Store.Snapshot(), req.GetStack())
	if err != nil {
		return err
	}
	if err := h.checkAlone(ctx, req.GetStack(), order{retry: true, approve: req.GetApprove()}); err != nil {
		return err
	}
	var sent *warrenv1.SyncStackResponse
	for {
		s, feed := h.Store.Watch()
		stack, err := followed(s, req.GetStack())
		if err != nil {
			return err
		}
		judge := condition.New(s, time.Now())
		status, services := judge.Git(stack), judge.OfServices(stack)
		if !proto.Equal(status, sent.GetStatus()) || services.GetReason() != sent.GetCondition().GetReason() {
			res := &warrenv1.SyncStackResponse{Status: status, Condition: services}
			f, was := stack.GetFollow(), before.GetFollow()
			isNew := f.GetDeploy() != was.GetDeploy() || !proto.Equal(f.GetDeployed(), was.GetDeployed())
			if isNew || status.GetState() == warrenv1.GitState_GIT_STATE_DEPLOYING {
				res.Output = f.GetOutput()
			}
			if err := stream.Send(res); err != nil || !specs.GitIsOpen(status) {
				return err
			}
			sent = res
		}
		if _, err := feed.Next(ctx); err != nil {
			return err
		}
	}
}

// PauseFollowing implements warrenv1connect.GitServiceHandler.
func (h *Handler) PauseFollowing(ctx context.Context, req *warrenv1.PauseFollowingRequest) (*warrenv1.PauseFollowingResponse, error) {
	return &warrenv1.PauseFollowingResponse{}, h.update(ctx, req.GetStack(), func(f *warrenv1.StackFollow) {
		if f.Paused = !req.GetResume(); f.GetPaused() {
			setProblem(f, nil)
		}
	})
}

// UnfollowStack implements warrenv1connect.GitServiceHandler.
func (h *Handler) UnfollowStack(ctx context.Context, req *warrenv1.UnfollowStackRequest) (*warrenv1.UnfollowStackResponse, error) {
	_, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		stack, err := followed(s, req.GetStack())
		stackops.SetGitToken(s, t, req.GetStack(), nil)
		switch {
		case err != nil:
		case stack.GetDeploy() == 0 && stack.GetRestore() == nil: // FollowStack has created it
			t.Delete(stack)
		default:
			state.Update(t, stack, func(after *warrenv1.Stack) { after.Follow = nil })
		}
		return err
	})
	return &warrenv1.UnfollowStackResponse{}, err
}

// update edits Stack.follow. It writes nothing if `edit` changes nothing.
func (h *Handler) update(ctx context.Context, name string, edit func(*warrenv1.StackFollow)) error {
	_, err := h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		stack, err := followed(s, name)
		if err != nil {
			return err
		}
		f := proto.CloneOf(stack.GetFollow())
		if edit(f); !proto.Equal(f, stack.GetFollow()) {
			state.Update(t, stack, func(after *warrenv1.Stack) { after.Follow = f })
		}
		return nil
	})
	return err
}

// acquire waits until fewer than `limit` callers hold the same key.
func (h *Handler) acquire(ctx context.Context, key string, limit int) (release func(), err error) {
	stored, _ := h.limits.LoadOrStore(key, make(chan struct{}, limit))
	holders := stored.(chan struct{})
	select {
	case holders <- struct{}{}:
		return func() { <-holders }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}
