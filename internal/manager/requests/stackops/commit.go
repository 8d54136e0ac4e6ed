package stackops

import (
	"bytes"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

type commitKey struct{}

// origin says from which commit the content of a deploy comes.
type origin struct {
	commit *warrenv1.GitCommit
	// follow is Stack.follow at the time of the fetch. It is nil for a rollback and for a dry run.
	follow *warrenv1.StackFollow
}

// WithCommit returns a context in which DeployStack deploys the files of a commit. No request has a
// field for this, so users cannot claim that their files come from the repository.
func WithCommit(ctx context.Context, commit *warrenv1.GitCommit, follow *warrenv1.StackFollow) context.Context {
	return context.WithValue(ctx, commitKey{}, origin{commit, follow})
}

// needsOwnDeploy reports whether a commit gets a new deploy although the current one has the same
// content. Other commits without changes get none, because only ten deploys are kept.
func (p *stackPlan) needsOwnDeploy(current *warrenv1.StackDeploy) bool {
	return p.follow != nil && (p.transaction.Len() > 0 || current.GetCommit() == nil || len(current.GetFailures()) > 0)
}

// recordCommit marks the commit as deployed. This is part of the deploy's transaction, so that a new
// leader neither repeats nor skips the commit.
func (p *stackPlan) recordCommit() error {
	if p.follow == nil {
		return nil
	}
	stack := p.before.Stack(p.deployment.stack)
	now := stack.GetFollow()
	if now.GetPaused() || !proto.Equal(now.GetSource(), p.follow.GetSource()) || !proto.Equal(now.GetDeployed(), p.follow.GetDeployed()) {
		return refusal.Errorf(refusal.Away, "stack %s has changed while its commit was fetched", p.deployment.stack)
	}
	state.Amend(p.transaction, stack, func(after *warrenv1.Stack) {
		after.Follow = &warrenv1.StackFollow{Source: now.GetSource(), Deployed: p.commit, Deploy: after.GetDeploy()}
	})
	return nil
}

// SetGitToken stores the encrypted token for the repository of a stack. nil deletes the token.
func SetGitToken(s state.Snapshot, t *state.Transaction, stack string, sealed []byte) {
	if bytes.Equal(s.Authority().GetSealedGitTokens()[stack], sealed) {
		return
	}
	state.Amend(t, s.Authority(), func(a *statev1.Authority) {
		if a.SealedGitTokens == nil {
			a.SealedGitTokens = map[string][]byte{}
		}
		if a.SealedGitTokens[stack] = sealed; sealed == nil {
			delete(a.SealedGitTokens, stack)
		}
	})
}
