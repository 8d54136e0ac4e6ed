package gitops

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path"
	"strings"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/gitsource"
	"github.com/cuemby/warren/internal/manager/requests/stackops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// FollowStack implements warrenv1connect.GitServiceHandler.
func (h *Handler) FollowStack(ctx context.Context, req *warrenv1.FollowStackRequest) (*warrenv1.FollowStackResponse, error) {
	name, s := req.GetStack(), h.Store.Snapshot()
	if err := cmp.Or(admission.CheckFormatFor(s, req), checkStack(s.Stack(name)), checkRequest(req)); err != nil {
		return nil, err
	}
	before, f := s.Stack(name).GetFollow(), &warrenv1.StackFollow{Source: withCleanPaths(req.GetSource())}
	sealed, err := h.credentials(s, name, f, req.GetToken())
	if err != nil {
		return nil, err
	}
	a, err := h.newAttempt(ctx, name, f, sealed, req.GetApprove())
	res := &warrenv1.FollowStackResponse{DeployKey: deployKey(name, a.remote)}
	if key, is := errors.AsType[*gitsource.HostKeyError](err); is {
		res.HostKey, res.HostKeyType = key.Fingerprint, key.Type
		return res, nil
	}
	if denied, is := errors.AsType[*gitsource.DeniedError](err); is {
		res.Denied = denied.Error()
		return res, nil
	}
	if err != nil {
		return nil, refusal.NotPossible("read %s: %v", f.GetSource().GetUrl(), err)
	}
	f.Source.Branch = a.head.Branch
	switch err := a.checkApproval(a.head.Commit); {
	case err != nil:
		return nil, err
	case !req.GetDryRun():
		return res, h.store(ctx, name, f, sealed, req.GetApprove())
	case onlyNewCredentials(before, f, req.GetToken() != "") && req.GetApprove() == "":
		return res, nil // a bad commit must not prevent the renewal of a token
	}
	return res, a.plan(ctx, res)
}

func checkStack(stack *warrenv1.Stack) error {
	switch name := stack.GetMeta().GetId(); {
	case stack.GetRemoving():
		return refusal.NotPossible("stack %s is being removed: try again when `warrenctl stack ls` no longer shows it", name)
	case stack.GetCopy() != nil:
		return refusal.NotPossible("stack %s is a copy, which cannot follow a repository: choose another name", name)
	}
	return nil
}

func checkRequest(req *warrenv1.FollowStackRequest) error {
	source := req.GetSource()
	address, err := gitsource.Parse(source.GetUrl())
	switch err = cmp.Or(err, gitsource.CheckBranch(source.GetBranch())); {
	case err != nil:
		return refusal.Errorf(refusal.Mistake, "%v", err)
	case address.Scheme == "http" && !source.GetInsecure():
		return refusal.Errorf(refusal.Mistake, "with HTTP, others can read the token and change the files: use HTTPS, or give --insecure")
	case address.Scheme != "http" && source.GetInsecure():
		return refusal.Errorf(refusal.Mistake, "--insecure only allows http://: for a private CA, run `warrenctl cluster update --trusted-ca FILE`")
	case address.Scheme == "ssh" && req.GetToken() != "":
		return refusal.Errorf(refusal.Mistake, "SSH uses a deploy key: remove --token-file, or use a URL with https://")
	case address.Scheme != "ssh" && source.GetHostKey() != "":
		return refusal.Errorf(refusal.Mistake, "only SSH servers have a host key: remove --host-key")
	case strings.ContainsFunc(req.GetToken(), unicode.IsControl):
		return refusal.Errorf(refusal.Mistake, "the token must be one line: TOKEN or USER:TOKEN")
	}
	for _, p := range source.GetPaths() {
		if !fs.ValidPath(path.Clean(p)) || strings.ContainsFunc(p, unicode.IsControl) {
			return refusal.Errorf(refusal.Mistake, "--path %q is not a folder in the repository: write a relative path, such as deploy", p)
		}
	}
	return nil
}

func withCleanPaths(source *warrenv1.GitSource) *warrenv1.GitSource {
	source = proto.CloneOf(source)
	source.Branch = strings.TrimPrefix(source.GetBranch(), "refs/heads/")
	if len(source.GetPaths()) == 0 {
		source.Paths = []string{"."}
	}
	for i, p := range source.GetPaths() {
		source.Paths[i] = path.Clean(p)
	}
	return source
}

// sameFiles reports whether the same commit gives the same deploy with both settings.
func sameFiles(a, b *warrenv1.GitSource) bool {
	b = proto.CloneOf(b)
	b.Url, b.Branch, b.HostKey, b.Insecure = a.GetUrl(), a.GetBranch(), a.GetHostKey(), a.GetInsecure()
	return proto.Equal(a, b)
}

// onlyNewCredentials reports whether the token or the host key changes, and nothing else.
func onlyNewCredentials(before, after *warrenv1.StackFollow, newToken bool) bool {
	a, b := before.GetSource(), after.GetSource()
	renewed := a.GetHostKey() != b.GetHostKey() || newToken
	return renewed && a.GetUrl() == b.GetUrl() && a.GetBranch() == b.GetBranch() && sameFiles(a, b)
}

// plan adds what a deploy of the newest commit would change to the response.
func (a *attempt) plan(ctx context.Context, res *warrenv1.FollowStackResponse) error {
	a.dryRun = true
	commit, result, err := a.run(ctx)
	switch short := specs.ShortCommit(commit); {
	case err != nil:
		return refusal.NotPossible("%v", err)
	case result.Next.GetForbidden() && a.approve == "":
		return refusal.NotPossible("commit %s needs more rights than a deployer has: %s. "+
			"To deploy it with your own rights, add --approve %.12s", short, result.Next.GetRefusal(), commit.GetId())
	case result.Next.GetRefusal() != "":
		return refusal.NotPossible("commit %s cannot be deployed: %s", short, result.Next.GetRefusal())
	}
	res.Commit, res.Plan = commit, result.Output
	return nil
}

// store writes new settings. It deploys an approved commit before the worker can refuse this commit.
func (h *Handler) store(ctx context.Context, name string, f *warrenv1.StackFollow, sealed []byte, approve string) error {
	release, err := h.acquire(ctx, name, 1)
	if err != nil {
		return err
	}
	defer release()
	_, err = h.Write.Do(ctx, func(s state.Snapshot, t *state.Transaction) error {
		stack, next := s.Stack(name), proto.CloneOf(f)
		before := stack.GetFollow()
		if next.Paused = before.GetPaused(); sameFiles(before.GetSource(), f.GetSource()) {
			next.Deployed, next.Deploy, next.Output = before.GetDeployed(), before.GetDeploy(), before.GetOutput()
		}
		if stack == nil {
			t.Create(&warrenv1.Stack{Meta: &warrenv1.Meta{Id: name}, Follow: next})
		} else {
			state.Update(t, stack, func(after *warrenv1.Stack) { after.Follow = next })
		}
		stackops.SetGitToken(s, t, name, sealed)
		return checkStack(stack)
	})
	if err != nil || approve == "" {
		return err
	}
	return h.check(ctx, name, order{approve: approve})
}
