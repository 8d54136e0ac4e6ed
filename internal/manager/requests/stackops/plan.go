package stackops

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/folderops"
	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// stackPlan contains the writes of a deploy, and the response to the user.
type stackPlan struct {
	*deployment
	handler     *Handler
	before      state.Snapshot
	transaction *state.Transaction
	// next is the state after the part of the deploy that is already planned. Each service is
	// checked against this state. So the services of a stack can exchange ports, and use the
	// networks, secrets and volumes that the same transaction creates.
	next     state.Snapshot
	services []*plannedService
	// newValues are the values of the versions that the deploy adds to secrets and configs.
	newValues map[specs.SecretVersion]stackValue
	// plannedBytes is the size of the new values that are not uploaded. The transaction contains at
	// most maxPlannedBytes of them. The field `unstored` has the remaining ones.
	plannedBytes int
	unstored     []unstoredValue
	// files are the paths beside the Compose files whose content the deploy needs.
	files []*warrenv1.FilesPlan
	// touched contains the objects of the first `counted` operations of the transaction: see touch.
	touched map[state.Key]bool
	counted int
	// choice is nil if the deploy has no folders to decide about.
	choice  *folderops.Choice
	folders []*warrenv1.FolderPlan
	// copy is set if the plan must isolate the content, because the stack is a copy.
	copy *stackcopy.Copy
	// newVersions are the ids of the secrets and configs that get a new version.
	newVersions []string
	// changedVolumes are the names of the volumes whose options the deploy would change.
	changedVolumes []string
	// newMirrors are the mirrored volumes that the deploy creates.
	newMirrors []newMirror
	// content is the content of the stack, as the state stores it with the deploy.
	content *warrenv1.StackSpec

	problems []reason.Problem
	stack    *warrenv1.Stack
	changes  []*warrenv1.StackChange
	warnings []string
}

// plan adds the changes of a deploy to t. If the result has problems or unstored values, t is
// incomplete and must not be written.
func (h *Handler) plan(ctx context.Context, s state.Snapshot, t *state.Transaction, d *deployment) (*stackPlan, error) {
	if s.Stack(d.stack).GetRemoving() { // since awaitRemoval
		return nil, refusal.NotPossible("stack %s is being removed and cannot be changed", d.stack)
	}
	if err := CheckNoRestore(s.Stack(d.stack)); err != nil && d.saved == nil {
		return nil, err
	}
	p := &stackPlan{deployment: d, handler: h, before: s, transaction: t, newValues: map[specs.SecretVersion]stackValue{}, content: &warrenv1.StackSpec{
		ExternalVolumes: d.spec.GetExternalVolumes(), ReplicasInFiles: d.spec.GetReplicasInFiles(), UnmirroredVolumes: d.spec.GetUnmirroredVolumes(),
	}}
	p.touched = map[state.Key]bool{}
	if c := stackcopy.Of(s, d.stack); c != nil && d.saved == nil { // saved content is isolated already
		p.copy = c
		p.continueWith(proto.CloneOf(d.spec))
		c.Isolate(p.spec)
		p.content.ExternalVolumes, p.content.ReplicasInFiles = nil, p.spec.GetReplicasInFiles()
	}
	if d.rollbackOf != 0 {
		if err := p.restoreFolders(); err != nil {
			return nil, err
		}
	}
	p.planNetworks()
	p.planVolumes()
	if err := p.planSecrets(ctx); err != nil {
		return nil, err
	}
	if err := p.planFolders(ctx); err != nil {
		return nil, err
	}
	if p.copy != nil {
		p.copy.IsolateFolders(p.spec)
	}
	p.inspectServices()
	if err := p.predict(); err != nil {
		return nil, err
	}
	if d.saved != nil {
		p.renumberVersions()
	}
	for _, service := range p.services {
		if err := p.planService(ctx, service); err != nil {
			return nil, err
		}
	}
	if err := p.planSchedules(ctx); err != nil {
		return nil, err
	}
	p.planOtherServices()
	if err := p.planMirrors(); err != nil {
		return nil, err
	}
	if len(p.problems) > 0 || d.saved != nil && d.saved.Temporary {
		return p, nil
	}
	if len(p.newVersions) > 0 {
		own := map[string]bool{}
		for _, service := range p.services {
			own[service.spec.GetName()] = true
		}
		updated, err := secretops.ReplaceVersions(ctx, s, t, p.newVersions, own)
		if err != nil {
			return nil, err
		}
		for _, name := range updated {
			if !requests.InStack(s.ServiceByName(name).GetSpec(), d.stack) {
				p.warnings = append(p.warnings, name+": the service does not belong to the stack, but its tasks are replaced, because they use a secret or config of the stack that has a new value")
			}
		}
	}
	p.warnOfSharing()
	p.link()
	p.record(ctx)
	if err := p.recordCommit(); err != nil {
		return nil, err
	}
	return p, p.findReplacedTasks()
}

func (p *stackPlan) refuse(rule, path, format string, args ...any) {
	p.problems = append(p.problems, reason.NewProblem(rule, fmt.Sprintf(format, args...), path))
}

// If err describes mistakes of the user, refuseError adds them to the problems of the plan and
// returns nil. Otherwise it returns err. `path` is the path of the faulty object in the request,
// such as spec.services[2].
func (p *stackPlan) refuseError(path string, err error) error {
	told := new(refusal.Error)
	if !errors.As(err, &told) || told.Unexecuted {
		return err
	}
	if len(told.Problems) == 0 {
		p.refuse("stack", path, "%s", told.Text)
	}
	p.problems = append(p.problems, refusal.ProblemsIn(path, told.Problems)...)
	return nil
}

// add adds a change to the response, and returns the change so that the caller can set more fields.
func (p *stackPlan) add(kind warrenv1.StackObjectKind, name string, action warrenv1.StackAction) *warrenv1.StackChange {
	c := &warrenv1.StackChange{Kind: kind, Name: name, Action: action}
	p.changes = append(p.changes, c)
	return c
}

// labelled returns the labels of an object together with the label of the stack.
func (p *stackPlan) labelled(labels map[string]string) map[string]string {
	if labels[specs.StackLabel] == p.deployment.stack {
		return labels
	}
	labels = maps.Clone(labels)
	if labels == nil {
		labels = map[string]string{}
	}
	labels[specs.StackLabel] = p.deployment.stack
	return labels
}

// ownedBy describes the owner of an object that does not belong to the stack.
func ownedBy(spec interface{ GetLabels() map[string]string }) string {
	if stack := spec.GetLabels()[specs.StackLabel]; stack != "" {
		return "belongs to stack " + stack
	}
	return "belongs to no stack"
}
