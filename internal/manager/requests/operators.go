package requests

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/reach"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/stackcopy"
	"github.com/cuemby/warren/internal/manager/rules/together"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CheckRights returns an error if the caller may not make the changes of a transaction, if a stack
// would exceed its quota, if a program would get the image of a user with fewer rights, or if the
// state's format cannot have the changes. Writer checks each request, so that this applies to all ways
// to make a change. `s` is the state before the transaction.
func CheckRights(ctx context.Context, s state.Snapshot, t *state.Transaction) error {
	if !isLimited(caller.From(ctx).Role) && len(s.Cluster().GetSpec().GetStackQuotas()) == 0 && !s.HasImages() &&
		!admission.MayAffectSharing(s, t) && !s.HasOldFormat() && !stackcopy.Exists(s) {
		return nil
	}
	after, changes, err := s.DryRun(t)
	if err != nil {
		return nil //nolint:nilerr // the transaction cannot be written: another write has changed its objects
	}
	return checkChanges(ctx, s, after, changes)
}

// isLimited reports whether the rights of a role depend on the objects that a request changes.
func isLimited(r warrenv1.Role) bool { return r == warrenv1.Role_ROLE_OPERATOR || pki.IsStackUser(r) }

// checkChanges is CheckRights for the changes of a transaction. `before` and `after` are the states
// around them.
func checkChanges(ctx context.Context, before, after state.Snapshot, changes []state.Change) error {
	if err := admission.CheckFormat(before, changes); err != nil {
		return err
	}
	if err := checkQuotas(before, after, changes); err != nil {
		return err
	}
	if err := checkCaller(caller.From(ctx), before, after, changes); err != nil {
		return err
	}
	if err := stackcopy.Check(after, changes); err != nil {
		return err
	}
	if err := admission.CheckSharing(before, after, changes); err != nil {
		return err
	}
	return checkPushedImages(ctx, before, after, changes)
}

// checkCaller returns an error if the role of the caller does not permit the changes.
func checkCaller(who caller.Caller, before, after state.Snapshot, changes []state.Change) error {
	if !isLimited(who.Role) {
		return nil
	}
	if pki.IsStackUser(who.Role) {
		u := StackUserOf(before, who)
		if err := u.checkChanges(before, after, changes); err != nil {
			return err
		}
		if err := u.checkLogReceivers(before, after); err != nil {
			return err
		}
	}
	o := operatorOf(before, who)
	for _, change := range changes {
		if err := checkSettingSecrets(before, after, change); err != nil {
			return err
		}
		if err := o.checkChange(after, change); err != nil {
			return err
		}
	}
	return nil
}

// operator is a caller who may manage workloads, but is not an administrator.
type operator struct {
	state.Snapshot // before the request
	who            caller.Caller
	// reserved is set if only administrators may give programs access to their nodes.
	reserved bool
	usages   func() map[usedObject][]usage // see usersOf
}

// reservation returns the words for who may give programs access to their nodes: a clause that follows
// the access, and whom the caller can ask.
func (o operator) reservation() (clause, whom string) {
	if o.Cluster().GetSpec().GetReserveHostAccess() {
		return "which this cluster reserves for admins", "an admin"
	}
	return "which users of a stack may not give", "an operator of the whole cluster"
}

func operatorOf(s state.Snapshot, who caller.Caller) operator {
	return operator{
		Snapshot: s, who: who, reserved: s.Cluster().GetSpec().GetReserveHostAccess() || pki.IsStackUser(who.Role),
		usages: sync.OnceValue(func() map[usedObject][]usage { return usagesIn(s) }),
	}
}

// checkChange returns an error if the caller may not make a change. `then` is the state after the
// request.
func (o operator) checkChange(then state.Snapshot, change state.Change) error {
	if _, ok := cmp.Or(change.After, change.Before).(*warrenv1.Image); ok {
		return o.checkImages(then)
	}
	switch after := change.After.(type) {
	case *warrenv1.Secret:
		before, _ := change.Before.(*warrenv1.Secret)
		return o.checkValue(before, after)
	case *warrenv1.Schedule:
		before, _ := change.Before.(*warrenv1.Schedule)
		if err := o.checkBackupSecrets(before.GetSpec(), after.GetSpec()); err != nil {
			return err
		}
		if err := o.checkStackBackup(before.GetSpec().GetStackBackup(), after.GetSpec().GetStackBackup()); err != nil {
			return err
		}
		sameLabels := maps.Equal(before.GetSpec().GetLabels(), after.GetSpec().GetLabels())
		was, is := scheduleProgram(before), scheduleProgram(after)
		same := sameLabels && keepsProgram(before.GetSpec().GetJob(), after.GetSpec().GetJob())
		return cmp.Or(o.checkAccess(was, is, same), o.checkNewUses(then, was, is))
	case *warrenv1.Service:
		before, _ := change.Before.(*warrenv1.Service)
		was, is := serviceProgram(o.Snapshot, before), serviceProgram(then, after)
		return cmp.Or(o.checkAccess(was, is, keepsProgram(before.GetSpec(), after.GetSpec())), o.checkNewUses(then, was, is),
			o.checkMaintenance(before, after), checkScheduleLabel(before, after))
	case *warrenv1.VolumeCopy:
		before, _ := change.Before.(*warrenv1.VolumeCopy)
		return o.checkRestore(before, after)
	case *warrenv1.Mirror:
		before, _ := change.Before.(*warrenv1.Mirror)
		return o.checkMirrorRestore(before, after)
	case *warrenv1.Volume:
		if change.Before == nil {
			return o.checkNewVolume(then, after.GetSpec())
		}
	}
	return nil
}

// checkScheduleLabel refuses a service that claims to be the job of a schedule. It would get the files and
// the secrets of this schedule, and would not count for quotas.
func checkScheduleLabel(before, after *warrenv1.Service) error {
	schedule := after.GetSpec().GetLabels()[specs.ScheduleLabel]
	if schedule == "" || schedule == before.GetSpec().GetLabels()[specs.ScheduleLabel] {
		return nil
	}
	return refusal.Errorf(refusal.Forbidden, "service %s cannot have the label %s, which marks the jobs that schedules start: "+
		"remove the label, or start a job with `warrenctl schedule run %s`", after.GetSpec().GetName(), specs.ScheduleLabel, schedule)
}

// checkValue refuses the new value of a secret or config if it decides over backups of the cluster,
// or over a program that has access to its node: many programs run commands that are in their
// configuration. The secrets of its routes decide who can use it, and its error pages can contain scripts.
func (o operator) checkValue(before, after *warrenv1.Secret) error {
	if specs.CurrentVersion(before).GetNumber() == specs.CurrentVersion(after).GetNumber() {
		return nil
	}
	return o.checkNewValue(after)
}

// CheckNewValue returns an error if the caller may not change the value of a secret. Call it before a
// new value is compared with the stored one: otherwise the answer would confirm a guessed value.
func CheckNewValue(ctx context.Context, s state.Snapshot, secret *warrenv1.Secret) error {
	who := caller.From(ctx)
	if !isLimited(who.Role) {
		return nil
	}
	return cmp.Or(checkSettingSecrets(s, s, state.Change{Before: secret}), operatorOf(s, who).checkNewValue(secret))
}

func (o operator) checkNewValue(secret *warrenv1.Secret) error {
	id, what := secret.GetMeta().GetId(), specs.SecretKindName(secret.GetSpec().GetKind())+" "+secret.GetSpec().GetName()
	value := "the value"
	if secret.GetSpec().GetKind() == specs.FilesKind {
		what, value = secret.GetSpec().GetLabels()[specs.FilesPathLabel], "these files"
	}
	if schedule := o.reservedBackupWith(id); schedule != "" {
		return refusal.Errorf(refusal.Forbidden, "%s protects the backups of %s: only an admin can change it", what, schedule)
	}
	for _, p := range o.usersOf(reach.Secret, id) {
		if why := o.moreRights(p.program, p.receives(id)); why != "" {
			return refusal.Errorf(refusal.Forbidden, "%s uses %s, and %s to change %s", p.name, what, why, value)
		}
	}
	return nil
}

// moreRights returns which rights a program has that the caller does not have, and whom to ask for a
// change, or "". The rights of its author in Docker's API count only if `docker` is set.
func (o operator) moreRights(p program, docker bool) string {
	if access := o.reservedAccess(p.Program); len(access) > 0 {
		clause, whom := o.reservation()
		return fmt.Sprintf("has access to its nodes (%s), %s: ask %s", strings.Join(access, ", "), clause, whom)
	}
	if docker && o.callsAsOther(p.Task, p.Author) {
		return fmt.Sprintf("can use Docker's API with the rights of %s: ask an operator of the whole cluster", p.Author)
	}
	return ""
}

// callsAsOther reports whether a program can use Docker's API with the rights of another user, which a
// user of a stack does not have.
func (o operator) callsAsOther(task *warrenv1.TaskSpec, author string) bool {
	return pki.IsStackUser(o.who.Role) && author != o.who.Name &&
		specs.DockerAccess(task.GetContainer(), false) != warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED
}

// checkStackBackup refuses to choose the target or the passphrase of a stack's backups if host access is
// reserved. The backups contain the folders and secrets of all services, also of those that an admin
// adds later.
func (o operator) checkStackBackup(before, after *warrenv1.ScheduledStackBackup) error {
	if !o.reserved || proto.Equal(before.GetBackup(), after.GetBackup()) {
		return nil
	}
	clause, whom := o.reservation()
	return refusal.Errorf(refusal.Forbidden, "backups of stack %s can contain folders of the nodes, so their target gets host access, %s: "+
		"ask %s to run the command", after.GetStack(), clause, whom)
}

// reservedBackupWith describes backups that use the secret, and that only admins may read. It returns ""
// if there are none.
func (o operator) reservedBackupWith(id string) string {
	for schedule := range o.Schedules() {
		switch spec := schedule.GetSpec(); {
		case !needsSecret(spec, id):
		case spec.GetClusterBackup() != nil:
			return "the cluster (schedule " + spec.GetName() + ")"
		case spec.GetStackBackup() != nil && o.Cluster().GetSpec().GetReserveHostAccess():
			return "a stack (schedule " + spec.GetName() + ")"
		}
	}
	return ""
}

// checkBackupSecrets refuses that the backups of a volume use a secret of the cluster's backups. An
// operator could choose an S3 server that receives a part of it.
func (o operator) checkBackupSecrets(before, after *warrenv1.ScheduleSpec) error {
	for id := range specs.ScheduleSecrets(after) {
		if schedule := o.reservedBackupWith(id); schedule != "" && !needsSecret(before, id) {
			return refusal.Errorf(refusal.Forbidden, "%s protects the backups of %s: only an admin can use it for other backups; choose another secret",
				strings.Replace(id, "/", " ", 1), schedule)
		}
	}
	return nil
}

// keepsProgram reports whether a change keeps the program of a spec. Its labels must stay, too: they
// decide which stack's users control it, and how tools such as Traefik and swarm-cronjob expose and
// start it.
func keepsProgram(before, after *warrenv1.ServiceSpec) bool {
	return specs.SameLabels(before.GetLabels(), after.GetLabels()) && proto.Equal(withoutAmounts(before), withoutAmounts(after))
}

// checkAccess refuses a program with access to its node, unless it is the same program as before.
func (o operator) checkAccess(before, after program, same bool) error {
	if same {
		return nil
	}
	what, access := after.name, o.reservedAccess(after.Program)
	if len(access) == 0 {
		return nil
	}
	clause, whom := o.reservation()
	if len(o.reservedAccess(before.Program)) > 0 {
		return refusal.Errorf(refusal.Forbidden, "%s has access to its nodes (%s), %s: "+
			"operators can only restart, scale and remove it, and change its limits and --update-… flags: ask %s to make this change",
			what, strings.Join(access, ", "), clause, whom)
	}
	return refusal.Errorf(refusal.Forbidden, "%s would have access to its nodes (%s), %s: remove these settings, or ask %s to run the command; "+
		"an admin can also offer a folder of the nodes as a volume, and the setting docker-socket replaces a mount of Docker's socket",
		what, strings.Join(access, ", "), clause, whom)
}

// reservedAccess returns the settings of a program that only administrators may choose. It is
// empty if the cluster does not reserve access to the nodes. It includes the rights that the program
// gets through other services.
func (o operator) reservedAccess(of admission.Program) []string {
	if !o.reserved {
		return nil
	}
	access := of.SharedAccess(o.Snapshot)
	if name := o.Stack(of.Stack).GetCopy().GetHostAccessOf(); name != "" {
		access = append(access, "copied data and secrets of "+name)
	}
	for _, other := range together.Reach(o.Snapshot, of.Service, of.Task) {
		if p := admission.CurrentProgram(o.Snapshot, other); o.callsAsOther(p.Task, p.Author) {
			access = append(access, fmt.Sprintf("Docker socket of service %s, with the rights of %s", p.Service, p.Author))
		}
	}
	return access
}

// withoutAmounts returns a copy of a spec without the settings that do not decide which program
// runs, or what the program can reach.
func withoutAmounts(spec *warrenv1.ServiceSpec) *warrenv1.ServiceSpec {
	spec = proto.CloneOf(spec)
	if spec == nil {
		return nil
	}
	spec.Labels, spec.Update, spec.Rollback = nil, nil, nil
	if spec.GetReplicated() != nil {
		spec.GetReplicated().Replicas = 0
	}
	if t := spec.GetTask(); t != nil {
		t.Force, t.Limits, t.Reservations = 0, nil, nil
	}
	return spec
}

// CheckEntry returns an error if the caller is an operator, and the stream would give operators the
// access of a task to its node that the cluster reserves for administrators. A connection to a port
// only has this access if the task uses the network of the node.
func CheckEntry(ctx context.Context, s state.Snapshot, t *warrenv1.Task, purpose *warrenv1.OpenStream) error {
	who, revision := caller.From(ctx), s.Revision(t.GetServiceId(), t.GetRevision())
	template := revision.GetTask()
	onNode := template.GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_HOST ||
		slices.ContainsFunc(together.Reach(s, "", template), func(other *warrenv1.Service) bool {
			return other.GetSpec().GetTask().GetNetwork() == warrenv1.NetworkMode_NETWORK_MODE_HOST
		})
	if !isLimited(who.Role) || purpose.GetForward() != nil && !onNode {
		return nil
	}
	o := operatorOf(s, who)
	if by := AuthorOf(revision); o.callsAsOther(template, by) {
		return refusal.Errorf(refusal.Forbidden, "task %s can use Docker's API with the rights of %s: only operators of the whole cluster may run commands there", TaskName(s, t), by)
	}
	if access := o.reservedAccess(admission.ProgramOf(s.Service(t.GetServiceId()), revision)); len(access) > 0 {
		clause, whom := o.reservation()
		return refusal.Errorf(refusal.Forbidden, "task %s has access to its node (%s), %s: ask %s to run the command",
			TaskName(s, t), strings.Join(access, ", "), clause, whom)
	}
	return nil
}
