package scheduleops

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/serviceops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/cron"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/times"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxKeptJobs is the number of finished jobs of a schedule above which users get a warning.
const maxKeptJobs = 1000

const scheduleNameRule = "must be 1 to 50 characters of a-z, 0-9, - and _, starting and ending with a letter or digit"

// CheckSchedule checks a schedule's spec. The job of a schedule must pass all checks that it would
// have to pass if it were created now, except for values that the stored schedule has already. The
// function `read` returns the values of secrets.
func CheckSchedule(ctx context.Context, s state.Snapshot, spec *warrenv1.ScheduleSpec, read func(secretID string) []byte) error {
	if !specs.IsName(spec.GetName()) {
		return refusal.Invalid(reason.NewProblem("schedule.name", scheduleNameRule, "spec.name"))
	}
	if _, err := cron.Parse(spec.GetCron(), ""); err != nil {
		return refusal.Invalid(reason.NewProblem("schedule.cron", err.Error(), "spec.cron"))
	}
	if _, err := cron.Parse(spec.GetCron(), spec.GetTimezone()); err != nil {
		return refusal.Invalid(reason.NewProblem("schedule.timezone", err.Error(), "spec.timezone"))
	}
	if err := mayBackUp(ctx, spec); err != nil {
		return err
	}
	switch {
	case spec.GetJob() != nil:
		return checkScheduledJob(s, spec, read)
	case spec.GetClusterBackup() != nil:
		return checkScheduledBackup(s, spec.GetClusterBackup(), "spec.cluster_backup")
	case spec.GetStackBackup() != nil:
		return checkStackBackup(s, spec)
	case spec.GetRehearsal() != nil:
		return checkRehearsal(s, spec)
	}
	if name := spec.GetVolumeBackup().GetVolume(); s.VolumeByName(name) == nil {
		return refusal.Invalid(reason.NewProblem("volume.missing", fmt.Sprintf("volume %s does not exist: `warrenctl volume ls` lists the volumes", name), "spec.volume_backup.volume"))
	}
	if node := spec.GetVolumeBackup().GetNode(); node != "" {
		if _, err := requests.FindNode(s, node); err != nil {
			return err
		}
	}
	return checkScheduledBackup(s, spec.GetVolumeBackup().GetBackup(), "spec.volume_backup.backup")
}

// checkWithoutDeploy is CheckSchedule for requests other than deploys. The schedule can keep the files of
// its stack, but cannot get others.
func checkWithoutDeploy(ctx context.Context, s state.Snapshot, spec *warrenv1.ScheduleSpec, read func(secretID string) []byte) error {
	if err := CheckSchedule(ctx, s, spec, read); err != nil {
		return err
	}
	return refusal.In("spec.job", admission.CheckScheduledFiles(s, spec.GetName(), spec.GetJob()))
}

// CheckSameAction refuses an update that makes a schedule start jobs instead of backups, or the
// reverse. After a change of the leader, nobody would end a backup that was running before such an
// update.
func CheckSameAction(before, after *warrenv1.ScheduleSpec) error {
	was, is := scheduledAction(before), scheduledAction(after)
	if was == is {
		return nil
	}
	return refusal.Invalid(reason.NewProblem("schedule.action", fmt.Sprintf("cannot be changed from %s to %s: delete the schedule with `warrenctl schedule rm %s`, and create it again", was, is, before.GetName()), "spec.action"))
}

// scheduledAction describes what a schedule starts.
func scheduledAction(spec *warrenv1.ScheduleSpec) string {
	switch {
	case spec.GetClusterBackup() != nil:
		return "backups of the cluster"
	case spec.GetVolumeBackup() != nil:
		return "backups of a volume"
	case spec.GetStackBackup() != nil:
		return "backups of stack " + spec.GetStackBackup().GetStack()
	case spec.GetRehearsal() != nil:
		return "rehearsals"
	}
	return "jobs"
}

// checkScheduledJob checks the job that each run starts.
func checkScheduledJob(s state.Snapshot, spec *warrenv1.ScheduleSpec, read func(secretID string) []byte) error {
	switch {
	case spec.GetJob().GetName() != "":
		return refusal.Invalid(reason.NewProblem("schedule.job", fmt.Sprintf("must be empty: the jobs are named after the schedule, such as %s-1", spec.GetName()), "spec.job.name"))
	case !specs.IsJob(spec.GetJob()):
		return refusal.Invalid(reason.NewProblem("schedule.job", "must be replicated_job or global_job, because each run must end", "spec.job.mode"))
	case spec.GetJob().GetAutoUpdate().GetLevel() > warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_NEVER:
		return refusal.Invalid(reason.NewProblem("auto_update.job", "is not possible for a schedule: a newer image would start its last job again", "spec.job.auto_update.level"))
	}
	for i, p := range spec.GetJob().GetEndpoint().GetPorts() {
		if p.GetPublished() != 0 {
			return refusal.Invalid(reason.NewProblem("schedule.job", fmt.Sprintf("port %d cannot be open on every node, because the job of the previous run still has it: publish the port with mode=host, or remove it", p.GetPublished()),
				fmt.Sprintf("spec.job.endpoint.ports[%d].published", i)))
		}
	}
	job := specs.ScheduledJob(spec, 1)
	var before *warrenv1.ServiceSpec
	if stored := s.Schedule(spec.GetName()).GetSpec(); stored.GetJob() != nil {
		before = specs.ScheduledJob(stored, 1)
	}
	if err := serviceops.CheckSecretSizes(s, before, job, read); err != nil {
		return refusal.In("spec.job", err)
	}
	if err := serviceops.CheckService(before, job); err != nil {
		return refusal.In("spec.job", err)
	}
	if err := serviceops.CheckAlerts(s, nil, job); err != nil {
		return refusal.In("spec.job", err)
	}
	_, err := serviceops.Admit(s, state.New(time.Now()), nil, job)
	return refusal.In("spec.job", err)
}

// checkRehearsal checks the schedule that rehearses the backups of a stack. Its name is fixed, because a
// stack has one rehearsal at a time.
func checkRehearsal(s state.Snapshot, spec *warrenv1.ScheduleSpec) error {
	switch stack := spec.GetRehearsal().GetStack(); {
	case spec.GetName() != specs.RehearsalSchedule(stack) || scope.StackOf(spec) != "":
		return refusal.InvalidField("spec.name", "must be "+specs.RehearsalSchedule(stack)+", and the schedule cannot belong to a stack")
	case spec.GetOverlap() > warrenv1.OverlapPolicy_OVERLAP_POLICY_SKIP:
		return refusal.InvalidField("spec.overlap", "must be skip, because a stack has one rehearsal at a time")
	case len(stackdata.Schedules(s, stack)) == 0 && s.Schedule(spec.GetName()) == nil:
		return refusal.NotPossible("stack %s has no backups to rehearse: add --schedule, --to and --passphrase-file", stack)
	}
	return nil
}

// checkStackBackup checks a schedule that backs up a stack. Neither the schedule nor its secrets may belong
// to a stack: they are needed to restore a stack that was removed.
func checkStackBackup(s state.Snapshot, spec *warrenv1.ScheduleSpec) error {
	const path = "spec.stack_backup"
	b := spec.GetStackBackup()
	var broken []reason.Problem
	add := func(field, format string, args ...any) {
		broken = append(broken, reason.NewProblem("schedule.stack_backup", fmt.Sprintf(format, args...), field))
	}
	for _, p := range specs.CheckStackBackup(b) {
		add(path+"."+p.Field, "%s", p.Message)
	}
	if scope.StackOf(spec) != "" {
		add("spec.labels", "a schedule that backs up a stack cannot belong to a stack: create it with `warrenctl stack backup`")
	}
	if spec.GetOverlap() > warrenv1.OverlapPolicy_OVERLAP_POLICY_SKIP {
		add("spec.overlap", "must be skip, because a stack has one backup at a time")
	}
	if s.Stack(b.GetStack()) == nil && s.Schedule(spec.GetName()) == nil {
		add(path+".stack", "stack %s does not exist: `warrenctl stack ls` lists the stacks", b.GetStack())
	}
	for id := range specs.BackupSecrets(spec) {
		if secret := s.Secret(id).GetSpec(); scope.StackOf(secret) != "" {
			add(path+".backup", "secret %s would be deleted with its stack: choose a secret that belongs to no stack", secret.GetName())
		}
	}
	if len(broken) > 0 {
		return refusal.Invalid(broken...)
	}
	return checkScheduledBackup(s, b.GetBackup(), path+".backup")
}

// checkScheduledBackup checks the settings of backups that are in the field `path` of the request.
func checkScheduledBackup(s state.Snapshot, b *warrenv1.ScheduledBackup, path string) error {
	var broken []reason.Problem
	for _, p := range specs.CheckBackup(b) {
		broken = append(broken, reason.NewProblem(p.Rule, p.Message, path+"."+p.Field))
	}
	if len(broken) > 0 {
		return refusal.Invalid(broken...)
	}
	for field, name := range map[string]string{"passphrase_secret": b.GetPassphraseSecret(), "s3.credentials_secret": b.GetS3().GetCredentialsSecret()} {
		if name != "" && s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_SECRET, name)) == nil {
			return refusal.Invalid(reason.NewProblem("secrets", fmt.Sprintf("secret %s does not exist: create it with `warrenctl secret create %[1]s FILE`", name), path+"."+field))
		}
	}
	return nil
}

// KeepSecrets makes the transaction write the secrets that a schedule uses, so that nobody can
// delete them at the same time. It also marks the secrets that protect backups, so that no service
// can receive them, even after the schedule was deleted. A secret that a service has already is not
// marked: ScheduleWarnings explains what to do.
func KeepSecrets(s state.Snapshot, t *state.Transaction, spec *warrenv1.ScheduleSpec) {
	written := map[string]bool{}
	for id := range specs.ScheduleSecrets(spec) {
		if secret := s.Secret(id); secret != nil && !written[id] {
			written[id] = true
			state.Update(t, secret, func(after *warrenv1.Secret) {
				after.Spec.ForBackups = after.GetSpec().GetForBackups() || specs.BackupOf(spec) != nil && !hasUsers(s, id)
			})
		}
	}
}

// hasUsers reports whether a service, its tasks or a scheduled job can have the secret.
func hasUsers(s state.Snapshot, id string) bool {
	for _, task := range requests.Programs(s) {
		if specs.UsesSecret(task, id) {
			return true
		}
	}
	return len(requests.ServicesUsing(s, id))+len(requests.ServicesStillUsing(s, id)) > 0
}

// mayBackUp returns an error if the caller may not create backups with this spec. A backup of the
// cluster contains the keys of its CA, so only administrators may create one, as with
// BackupCluster.
func mayBackUp(ctx context.Context, spec *warrenv1.ScheduleSpec) error {
	if spec.GetClusterBackup() == nil || caller.From(ctx).Role == warrenv1.Role_ROLE_ADMIN {
		return nil
	}
	return refusal.Errorf(refusal.Forbidden, "%s may not schedule backups of the cluster: this needs the role admin", caller.From(ctx))
}

// mayChange returns an error if the caller may not change or delete a schedule.
func mayChange(ctx context.Context, schedule *warrenv1.Schedule) error {
	return mayBackUp(ctx, schedule.GetSpec())
}

// ScheduleWarnings returns the warnings that a user should read about a valid spec.
func ScheduleWarnings(s state.Snapshot, spec *warrenv1.ScheduleSpec) []string {
	if spec.GetJob() == nil {
		warnings := specs.SharedBackupSecrets(spec, requests.Programs(s))
		if to := specs.BackupOf(spec).GetTo(); strings.HasPrefix(to, "/") && backup.IsLocal(to) {
			warnings = append(warnings, to+" is on a manager's own disk, so each backup is lost with the machine that was the leader "+
				"at that time: use s3://BUCKET, or a file server that all managers mount")
		}
		return warnings
	}
	job := specs.ScheduledJob(spec, 1)
	all := append(serviceops.Warnings(s, job), serviceops.NewWarnings(s, nil, job)...)
	due, err := cron.Parse(spec.GetCron(), spec.GetTimezone())
	if err != nil {
		return all
	}
	first := due.Next(time.Time{}, time.Now())
	if interval := due.Next(first, first).Sub(first); interval > 0 {
		keep := job.GetJob().GetKeep().AsDuration()
		if kept := int64(keep / interval); kept > maxKeptJobs {
			all = append(all, fmt.Sprintf("each job is kept for %s after its end, so the cluster will keep about %d finished jobs of this schedule: keep them for a shorter time (in flags --keep, in Compose files job-keep below x-warren)", times.FormatDuration(keep), kept))
		}
	}
	return all
}
