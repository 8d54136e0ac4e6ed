package api

import (
	"net/http"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/gitops"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// NewGit returns the value for Options.Git.
func NewGit(o Options) *gitops.Handler {
	return &gitops.Handler{
		Store: o.Store, Write: requests.Writer{Store: o.Store, Proposer: o.Proposer}, Authority: o.Authority,
		Resolve: NewCopies(o).Restores.Images.ResolveImage, Logger: o.Logger,
	}
}

// onlyDeployerCalls returns the step that refuses all calls that a deployer may not make. So the deploy of
// a commit that an admin has approved cannot create users, for example.
func onlyDeployerCalls(rules access.Rules) step {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if err := rules.Check(caller.Caller{Role: warrenv1.Role_ROLE_STACK_DEPLOYER}, r.URL.Path); err != nil {
				http.Error(w, err.Error(), http.StatusForbidden)
				return
			}
			next.ServeHTTP(w, r)
		})
	}
}
