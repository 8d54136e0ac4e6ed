package requests

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CheckBackupSource returns an error if the caller may not let the leader use a target with these
// secrets. The rules are those for a new schedule, unless the named schedule has the same settings.
func CheckBackupSource(ctx context.Context, s state.Snapshot, schedule string, to *warrenv1.ScheduledBackup) error {
	who := caller.From(ctx)
	if pki.IsStackUser(who.Role) {
		return StackUserOf(s, who).refuse("and only the backups of its schedules: ask an operator of the whole cluster to use --from")
	}
	if !isLimited(who.Role) || proto.Equal(to, s.Schedule(schedule).GetSpec().GetStackBackup().GetBackup()) {
		return nil
	}
	after := &warrenv1.Schedule{Spec: &warrenv1.ScheduleSpec{
		Action: &warrenv1.ScheduleSpec_StackBackup{StackBackup: &warrenv1.ScheduledStackBackup{Backup: to}},
	}}
	return cmp.Or(checkSettingSecrets(s, s, state.Change{After: after}),
		operatorOf(s, who).checkBackupSecrets(nil, after.GetSpec()))
}

// CheckSavedVolume returns an error if the caller may not read a volume in the backup of a stack.
func CheckSavedVolume(ctx context.Context, s state.Snapshot, volume *warrenv1.VolumeSpec) error {
	if who := caller.From(ctx); pki.IsStackUser(who.Role) && !StackUserOf(s, who).has(volume) {
		return StackUserOf(s, who).refuse("and not volume %s", volume.GetName())
	}
	return nil
}
