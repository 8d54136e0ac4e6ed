package gitops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/gitsource"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// deployPatience limits how long a commit waits for the previous deploy. A rollout may never end,
	// and the commit may be its repair.
	deployPatience = 10 * time.Minute
	// maxText limits each text in Stack.follow, in bytes.
	maxText = 2000
)

// order is what a user wants from a check.
type order struct {
	retry   bool   // try a refused commit again
	approve string // see SyncStackRequest
}

// checkAlone is like check, but first waits until no other check of the stack runs.
func (h *Handler) checkAlone(ctx context.Context, name string, o order) error {
	release, err := h.acquire(ctx, name, 1)
	if err != nil {
		return err
	}
	defer release()
	return h.check(ctx, name, o)
}

// check deploys the newest commit of a stack's branch, or records why it cannot.
func (h *Handler) check(ctx context.Context, name string, o order) error {
	s := h.Store.Snapshot()
	f := s.Stack(name).GetFollow()
	if f == nil || f.GetPaused() {
		return nil
	}
	var result gitsource.Result
	a, problem := h.newAttempt(ctx, name, f, s.Authority().GetSealedGitTokens()[name], o.approve)
	if problem == nil {
		result, problem = a.advance(ctx, o.retry)
	}
	if _, wrongApproval := errors.AsType[*refusal.Error](problem); wrongApproval && o.approve != "" {
		return problem
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if result.Next != nil && o.approve != "" && a.head.Commit == f.GetDeployed().GetId() {
		return refusal.NotPossible("the commit cannot be deployed again: %s", result.Next.GetRefusal()+result.Next.GetImageProblem())
	}
	asManager := caller.With(ctx, caller.Caller{Role: warrenv1.Role_ROLE_MANAGER})
	return h.update(asManager, name, func(after *warrenv1.StackFollow) {
		if after.GetPaused() { // meanwhile
			return
		}
		if setProblem(after, withRemedy(problem, name, f)); problem == nil {
			setResult(after, result)
		}
	})
}

// advance runs the units, unless the newest commit needs no deploy now.
func (a *attempt) advance(ctx context.Context, retry bool) (gitsource.Result, error) {
	next := a.follow.GetNext()
	if next.GetCommit().GetId() != a.head.Commit {
		next = &warrenv1.GitNext{Commit: &warrenv1.GitCommit{Id: a.head.Commit}}
	}
	switch {
	case a.approve != "":
	case a.head.Commit == a.follow.GetDeployed().GetId():
		return gitsource.Result{}, nil
	case next.GetRefusal() != "" && !retry, next.GetImage() != "" && !a.hasImage(ctx, next.GetImage()):
		return gitsource.Result{Next: next}, nil
	case isBusy(a.Store.Snapshot(), a.stack):
		return gitsource.Result{Next: &warrenv1.GitNext{Commit: next.GetCommit()}}, nil
	}
	commit, result, err := a.run(ctx)
	if result.Next != nil {
		result.Next.Commit = commit
	}
	return result, err
}

func (a *attempt) hasImage(ctx context.Context, image string) bool {
	_, err := a.Resolve(a.withRights(ctx), &warrenv1.ResolveImageRequest{Image: image})
	return err == nil
}

// isBusy reports whether a new commit must wait, so that it interrupts no migration, rollout or restore.
func isBusy(s state.Snapshot, name string) bool {
	d := s.StackDeploy(name, s.Stack(name).GetDeploy())
	open := len(d.GetPending()) > 0 && len(d.GetFailures()) == 0
	return open && time.Since(d.GetMeta().GetUpdatedAt().AsTime()) < deployPatience && !hasCrashed(s, d) || s.Stack(name).GetRestore() != nil
}

// hasCrashed reports whether a program of an open deploy was restarted. The next commit may be its repair.
func hasCrashed(s state.Snapshot, d *warrenv1.StackDeploy) bool {
	for name, revision := range d.GetPending() {
		for t := range s.TasksByService(s.ServiceByName(name).GetMeta().GetId()) {
			if t.GetRevision() == revision && t.GetStatus().GetAttempt() > 1 {
				return true
			}
		}
	}
	return false
}

func setResult(f *warrenv1.StackFollow, result gitsource.Result) {
	before, next := f.GetNext(), result.Next
	if next == nil {
		if f.Next = nil; result.Output != "" {
			f.Output = texts.Shorten(result.Output, maxText)
		}
		return
	}
	f.Next = &warrenv1.GitNext{
		Commit: next.GetCommit(), Since: timestamppb.Now(), Refusal: texts.Shorten(next.GetRefusal(), maxText), Forbidden: next.GetForbidden(),
		Image: texts.Head(next.GetImage(), maxText), ImageProblem: texts.Shorten(next.GetImageProblem(), maxText),
	}
	if before.GetCommit().GetId() == next.GetCommit().GetId() {
		f.Next.Since = before.GetSince()
	}
}

func setProblem(f *warrenv1.StackFollow, problem error) {
	if problem == nil {
		f.Problem, f.ProblemSince = "", nil
		return
	}
	if f.Problem = texts.Shorten(texts.Clean(problem.Error(), false), maxText); f.GetProblemSince() == nil {
		f.ProblemSince = timestamppb.Now()
	}
}

func withRemedy(problem error, stack string, f *warrenv1.StackFollow) error {
	_, denied := errors.AsType[*gitsource.DeniedError](problem)
	switch key, changed := errors.AsType[*gitsource.HostKeyError](problem); {
	case changed:
		return fmt.Errorf("%w: if its administrator confirms this, run `warrenctl stack follow %s --host-key %s`", problem, stack, key.Fingerprint)
	case denied && gitsource.IsSSH(f.GetSource().GetUrl()):
		return fmt.Errorf("%w: add the deploy key that `warrenctl stack follow %s` shows to the repository", problem, stack)
	case denied:
		return fmt.Errorf("%w: if the token has expired, run `warrenctl stack follow %s --token-file FILE`", problem, stack)
	}
	return problem
}
