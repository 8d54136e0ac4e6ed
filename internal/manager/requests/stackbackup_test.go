package requests_test

import (
	"testing"

	"connectrpc.com/connect/v2"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestWhoMayScheduleBackupsOfStack(t *testing.T) {
	s := ServeSecrets(t, Olga)
	s.CreatedSecret(ASecret, "key", "a passphrase")
	spec := func() *warrenv1.ScheduleSpec { return statetest.StackBackups("/backups").GetSpec() }
	update := func(edit func(*warrenv1.ScheduleSpec)) error {
		req := &warrenv1.UpdateScheduleRequest{Spec: spec()}
		edit(req.Spec)
		_, err := Call(s, s.Schedules.UpdateSchedule, req)
		return err
	}
	_, err := Call(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: spec()})
	Refused(t, err, connect.CodeInvalidArgument, "stack shop does not exist")
	deploy := StackOf("value", Spec("shop_web"))
	Must(s, s.Stacks.DeployStack, deploy)
	deploy.Spec.Schedules = append(deploy.Spec.Schedules, spec())
	_, err = s.Deploy(deploy)
	Refused(t, err, connect.CodeInvalidArgument, "cannot belong to a stack")

	s.As(OperatorRole)
	Must(s, s.Schedules.CreateSchedule, &warrenv1.CreateScheduleRequest{Spec: spec()})
	err = update(func(spec *warrenv1.ScheduleSpec) { spec.GetStackBackup().Stack = "blog" })
	Refused(t, err, connect.CodeInvalidArgument, "cannot be changed")
	err = update(func(spec *warrenv1.ScheduleSpec) { spec.GetStackBackup().Backup.PassphraseSecret = "shop_key" })
	Refused(t, err, connect.CodeInvalidArgument, "deleted with its stack")

	s.As(warrenv1.Role_ROLE_ADMIN)
	s.ReserveHostAccess()
	s.As(OperatorRole)
	err = update(func(spec *warrenv1.ScheduleSpec) { spec.GetStackBackup().Backup.To = "/other" })
	Refused(t, err, connect.CodePermissionDenied, "ask an admin")
	_, err = Call(s, s.Secrets.UpdateSecret, &warrenv1.UpdateSecretRequest{Name: "key", Value: []byte("known")})
	Refused(t, err, connect.CodePermissionDenied, "only an admin")

	// The schedule survives its stack, and operators can still change its times.
	Must(s, s.Stacks.DeleteStack, &warrenv1.DeleteStackRequest{Name: "shop"})
	if err := update(func(spec *warrenv1.ScheduleSpec) { spec.Cron = "@daily" }); err != nil {
		t.Error(err)
	}
}
