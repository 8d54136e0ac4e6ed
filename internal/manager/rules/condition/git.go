package condition

import (
	"cmp"
	"fmt"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// After these times, an unreadable repository and a missing image are problems.
const (
	repositoryPatience  = 10 * time.Minute
	commitImagePatience = time.Hour
)

// Git compares a stack with its branch. It returns nil if the stack follows none.
func (s Judge) Git(stack *warrenv1.Stack) *warrenv1.GitStatus {
	f, name := stack.GetFollow(), stack.GetMeta().GetId()
	if f == nil {
		return nil
	}
	next, deploy := f.GetNext(), s.StackDeploy(name, stack.GetDeploy())
	status := &warrenv1.GitStatus{Source: f.GetSource(), Running: s.runningCommit(stack), Newest: cmp.Or(next.GetCommit(), f.GetDeployed())}
	is := func(state warrenv1.GitState, message, remedy string) *warrenv1.GitStatus {
		status.State, status.Message, status.Remedy = state, message, remedy
		return status
	}
	commit, command := "commit "+specs.DescribeCommit(status.GetNewest()), "`warrenctl stack follow "+name
	approve := fmt.Sprintf("%s --approve %.12s`", command, status.GetNewest().GetId())
	const waiting, failed = warrenv1.GitState_GIT_STATE_WAITING, warrenv1.GitState_GIT_STATE_FAILED
	switch {
	case f.GetPaused():
		return is(warrenv1.GitState_GIT_STATE_PAUSED, "the deploys of new commits are paused", "resume them with "+command+" --resume`")
	case f.GetProblem() != "":
		return is(warrenv1.GitState_GIT_STATE_UNREADABLE, "cannot deploy from "+f.GetSource().GetUrl()+": "+f.GetProblem(), "")
	case next.GetForbidden():
		return is(failed, commit+" needs more rights than a deployer has: "+next.GetRefusal(),
			"review the commit, and let a user with these rights run "+approve)
	case next.GetRefusal() != "":
		return is(failed, commit+" was refused: "+next.GetRefusal(), "push a correction, or try again with "+command+" --now`")
	case next.GetImage() != "":
		return is(waiting, commit+" waits for the image "+next.GetImage()+" ("+next.GetImageProblem()+")", "push the image, or correct its name")
	case next != nil && stack.GetRestore() != nil:
		return is(waiting, commit+" waits for the end of a restore", "")
	case next != nil:
		return is(waiting, fmt.Sprintf("%s waits for the end of deploy %d", commit, stack.GetDeploy()), "to deploy it at once, run "+approve)
	case f.GetDeployed() == nil:
		return is(waiting, "the newest commit is being fetched", "")
	case f.GetDeploy() == stack.GetDeploy() && len(deploy.GetFailures()) > 0:
		first := deploy.GetFailures()[0]
		return is(failed, commit+" has failed: "+first.GetService()+": "+first.GetMessage(),
			"see `warrenctl logs "+first.GetService()+"`, and push a correction, or deploy it again with "+approve)
	}
	if drift := s.drift(f, deploy); drift != "" {
		remedy := "the next commit undoes this, and so does " + approve
		if len(s.StackDeploy(name, f.GetDeploy()).GetFailures()) > 0 {
			commit, remedy = commit+", which has failed", "push a correction; any next commit is deployed, unless you run "+command+" --pause`"
		}
		return is(warrenv1.GitState_GIT_STATE_DRIFTED, "the stack differs from "+commit+": "+drift, remedy)
	}
	if len(deploy.GetPending()) > 0 {
		return is(warrenv1.GitState_GIT_STATE_DEPLOYING, commit+" is being deployed", "")
	}
	return is(warrenv1.GitState_GIT_STATE_DEPLOYED, commit+" is deployed", "")
}

// runningCommit returns the commit of the last deploy that has succeeded, or nil.
func (s Judge) runningCommit(stack *warrenv1.Stack) *warrenv1.GitCommit {
	for number := stack.GetDeploy(); number > 0; number-- {
		switch d := s.StackDeploy(stack.GetMeta().GetId(), number); {
		case d.GetCommit() == nil && number > stack.GetFollow().GetDeploy(): // by hand, or by a restore
			return nil
		case len(d.GetPending())+len(d.GetFailures()) > 0:
		case d != nil && number == stack.GetFollow().GetDeploy(): // commits without changes share a deploy
			return stack.GetFollow().GetDeployed()
		default:
			return d.GetCommit()
		}
	}
	return nil
}

// GitProblem returns why new commits do not reach a stack, as the kind of an alert, and from when this
// is a problem. The kind is empty if nothing is wrong. A failed deploy is a problem of its services.
func GitProblem(f *warrenv1.StackFollow) (kind string, since, from time.Time) {
	switch since = f.GetNext().GetSince().AsTime(); {
	case f.GetPaused():
	case f.GetProblem() != "":
		since = f.GetProblemSince().AsTime()
		return "repository", since, since.Add(repositoryPatience)
	case f.GetNext().GetRefusal() != "":
		return "commit", since, since
	case f.GetNext().GetImage() != "":
		return "commit", since, since.Add(commitImagePatience)
	}
	return "", time.Time{}, time.Time{}
}

// gitCauses returns a cause unless the stack runs the newest commit of its branch, or follows none.
func (s Judge) gitCauses(stack *warrenv1.Stack) causes {
	status := s.Git(stack)
	if status == nil || status.GetState() == warrenv1.GitState_GIT_STATE_DEPLOYED {
		return nil
	}
	kind, since, from := GitProblem(stack.GetFollow())
	c := cause{message: status.GetMessage(), remedy: status.GetRemedy(), at: cmp.Or(since, stack.GetMeta().GetUpdatedAt().AsTime()).UnixNano()}
	if status.GetState() == warrenv1.GitState_GIT_STATE_FAILED || kind != "" && !from.After(s.now) {
		c.state = Degraded
	} else if stack.GetDeploy() == 0 {
		c.state = Changing
	}
	return causes{c}
}
