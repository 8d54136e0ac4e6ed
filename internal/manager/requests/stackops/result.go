package stackops

import (
	"maps"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/loops/deploys"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// revisions returns the revision that each service has after the deploy, by name. The deploys loop
// records whether these revisions fail.
func (p *stackPlan) revisions() map[string]uint64 {
	all := map[string]uint64{}
	for _, service := range p.services {
		all[service.spec.GetName()] = service.revision
	}
	return all
}

// repeat changes a stored deploy whose services are deployed again: their results are open again.
func (p *stackPlan) repeat(d *warrenv1.StackDeploy) {
	again := p.revisions()
	var earlier, left []*warrenv1.DeployFailure
	for _, f := range d.GetFailures() {
		if _, repeated := again[f.GetService()]; repeated {
			earlier = append(earlier, f)
		} else {
			left = append(left, f)
		}
	}
	if len(earlier) > 0 {
		d.Failures, d.EarlierFailures = left, earlier
	}
	pending := map[string]uint64{}
	maps.Copy(pending, d.GetPending())
	maps.Copy(pending, again)
	d.Pending = pending
}

// abandon marks the deploy that is replaced as failed if its rollouts have not ended, as after the timeout
// of `stack deploy --atomic`.
func (p *stackPlan) abandon(d *warrenv1.StackDeploy) {
	what := "the stack was deployed again"
	if p.rollbackOf != 0 {
		what = "the stack was rolled back"
	}
	failures := slices.Clone(d.GetFailures())
	for _, service := range p.services {
		name, r := service.spec.GetName(), service.before.GetRollout()
		if requests.Underway(r) && r.GetTo() == d.GetPending()[name] && service.revision != r.GetTo() && len(failures) < deploys.MaxFailures {
			failures = append(failures, &warrenv1.DeployFailure{
				Service: name, At: timestamppb.Now(),
				Message: what + " before the rollout was complete" + texts.WithPrefix(": ", r.GetMessage()),
			})
		}
	}
	if len(failures) > len(d.GetFailures()) {
		state.Update(p.transaction, d, func(after *warrenv1.StackDeploy) { after.Failures = failures })
	}
}
