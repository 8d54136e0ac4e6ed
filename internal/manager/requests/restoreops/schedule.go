package restoreops

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/scheduleops"
	"github.com/cuemby/warren/internal/manager/requests/secretops"
	"github.com/cuemby/warren/internal/manager/requests/serviceops"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// addSchedule gives a stack from another cluster the schedule of its backups. It is paused, because the
// restore may be a drill. The restore does not fail if the schedule cannot be created.
func (r *restore) addSchedule(ctx context.Context, s state.Snapshot, t *state.Transaction) {
	if r.req.GetBackup().GetFrom() == nil || r.saved.GetSchedule().GetStackBackup() == nil || len(stackdata.Schedules(s, r.stack)) > 0 {
		return
	}
	added := state.New(t.Now())
	next, _, err := s.DryRun(t)
	if err == nil {
		err = r.createSchedule(ctx, next, added)
	}
	if err != nil {
		r.warn("the stack gets no schedule for backups: %v; create one with `warrenctl stack backup %s --schedule`", err, r.stack)
		return
	}
	t.Message().Operations = append(t.Message().GetOperations(), added.Message().GetOperations()...)
	r.result.PausedSchedule = r.saved.GetSchedule().GetName()
}

func (r *restore) createSchedule(ctx context.Context, s state.Snapshot, t *state.Transaction) error {
	spec, source, given := proto.CloneOf(r.saved.GetSchedule()), r.backup.Source, r.req.GetBackup().GetFrom()
	to := &warrenv1.ScheduledBackup{To: source.GetTo(), PassphraseSecret: given.GetPassphraseSecret(), S3: proto.CloneOf(given.GetS3())}
	spec.Paused, spec.GetStackBackup().Stack, spec.GetStackBackup().Backup = true, r.stack, to
	if !requests.InStack(spec, r.stack) {
		delete(spec.GetLabels(), specs.StackLabel)
	}
	values := map[string]string{}
	if given.GetPassphrase() != "" {
		to.PassphraseSecret = freeSecretName(s, spec.GetName()+"-passphrase")
		values[to.GetPassphraseSecret()] = given.GetPassphrase()
	}
	if given.GetS3Credentials() != "" {
		to.S3 = cmp.Or(to.GetS3(), &warrenv1.S3Settings{})
		to.S3.CredentialsSecret = freeSecretName(s, spec.GetName()+"-s3")
		values[to.GetS3().GetCredentialsSecret()] = given.GetS3Credentials()
	}
	for name, value := range values {
		const kind = warrenv1.SecretKind_SECRET_KIND_SECRET
		secretID := specs.SecretID(kind, name)
		number := requests.NextVersion(s, secretID, requests.LastVersion(s, secretID))
		if err := secretops.SealValue(r.Stacks.Authority, t, secretID, number, []byte(value)); err != nil {
			return err
		}
		t.Create(&warrenv1.Secret{
			Meta: &warrenv1.Meta{Id: secretID}, Spec: &warrenv1.SecretSpec{Kind: kind, Name: name, ForBackups: true},
			Versions: []*warrenv1.SecretVersion{secretops.NewVersion(ctx, number, len(value))},
		})
	}
	if s.Schedule(spec.GetName()) != nil {
		return fmt.Errorf("schedule %s already exists", spec.GetName())
	}
	next, _, err := s.DryRun(t)
	if err != nil {
		return err
	}
	t.Create(scheduleops.NewSchedule(s, spec, caller.From(ctx).Name))
	return cmp.Or(scheduleops.CheckSchedule(ctx, next, spec, serviceops.SecretReader(r.Stacks.Authority, next)), requests.CheckRights(ctx, s, t))
}

// freeSecretName adds a number to a name if necessary. The secrets of a removed schedule remain.
func freeSecretName(s state.Snapshot, wanted string) string {
	name := wanted
	for n := 2; s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)) != nil; n++ {
		name = fmt.Sprintf("%s-%d", wanted, n)
	}
	return name
}
