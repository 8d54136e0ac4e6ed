package specs

import (
	"cmp"
	"path"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// MaxPause returns how long a backup of a stack may freeze tasks.
func MaxPause(b *warrenv1.ScheduledStackBackup) time.Duration {
	return Duration(b.GetMaxPause(), 5*time.Second)
}

// KeptStackBackups returns which backups of a stack are kept: all within a period before the newest
// backup, and the last one of a number of days and months.
func KeptStackBackups(b *warrenv1.ScheduledStackBackup) (within time.Duration, daily, monthly int) {
	daily, monthly = 30, 12
	if b != nil && b.KeepDaily != nil {
		daily = int(b.GetKeepDaily())
	}
	if b != nil && b.KeepMonthly != nil {
		monthly = int(b.GetKeepMonthly())
	}
	return Duration(b.GetKeepWithin(), 48*time.Hour), daily, monthly
}

// CheckStackBackup returns the settings that cannot work, except for those that CheckBackup finds.
func CheckStackBackup(b *warrenv1.ScheduledStackBackup) []reason.Problem {
	c := &checker{}
	if pause := MaxPause(b); pause < time.Millisecond || pause > 10*time.Minute {
		c.add("backup.max_pause", "max_pause", "must be between 1ms and 10m, and not %v", pause)
	}
	if b.GetKeepWithin().AsDuration() < 0 {
		c.add("backup.keep", "keep_within", "must not be negative")
	}
	if b.GetBackup().GetKeep() != 0 {
		c.add("backup.keep", "backup.keep", "has no effect for a stack: use --keep-within, --keep-daily and --keep-monthly")
	}
	return c.problems
}

// BackupMethod returns how a service wants the data of one of its mounts to be saved. The result is
// unspecified if the service does not name the mount.
func BackupMethod(spec *warrenv1.ServiceSpec, m *warrenv1.Mount) warrenv1.BackupMethod {
	names := func(target string) bool { return path.Clean(target) == path.Clean(m.GetTarget()) }
	switch b := spec.GetBackup(); {
	case slices.ContainsFunc(b.GetCommandMounts(), names):
		return warrenv1.BackupMethod_BACKUP_METHOD_COMMAND
	case slices.ContainsFunc(b.GetFileMounts(), names):
		return warrenv1.BackupMethod_BACKUP_METHOD_FILES
	case slices.ContainsFunc(b.GetSkippedMounts(), names):
		return warrenv1.BackupMethod_BACKUP_METHOD_NONE
	}
	return warrenv1.BackupMethod_BACKUP_METHOD_UNSPECIFIED
}

// backup checks how a service wants its data to be saved.
func (c *checker) backup(spec *warrenv1.ServiceSpec) {
	const rule = "service.backup"
	b := spec.GetBackup()
	if b == nil {
		return
	}
	switch saves, restores, replaces := len(b.GetCommand()) > 0, len(b.GetRestoreCommand()) > 0, len(b.GetCommandMounts()) > 0; {
	case !saves && (restores || replaces):
		c.add(rule, "backup.command", "is missing: add the command that prints the data, such as pg_dump")
	case saves && !restores:
		c.add(rule, "backup.restore_command", "is missing: add the command that reads the output of the backup command")
	case saves && !replaces:
		c.add(rule, "backup.command_mounts", "is missing: name the volumes whose data the backup command prints")
	case saves && IsJob(spec):
		c.add(rule, "backup.command", "needs a task that runs all the time, and those of a job end: remove the command")
	}
	once := spec.GetTask().GetRestart().GetCondition() == warrenv1.RestartCondition_RESTART_CONDITION_NONE
	if b.GetRehearsalCheck() && (spec.GetReplicated() == nil || !once || b.GetNeedsOutside()) {
		c.add(rule, "backup.rehearsal_check", "is for a service that runs once in each rehearsal: remove its mode, schedule, restarts and needs-outside")
	}
	for i, word := range b.GetCommand() {
		c.argument(element("backup.command", i), "the command", word)
	}
	for i, word := range b.GetRestoreCommand() {
		c.argument(element("backup.restore_command", i), "the command", word)
	}
	mounts, named := ForProgram(spec.GetTask()).GetContainer().GetMounts(), map[string]bool{}
	check := func(list string, targets []string, whole bool) {
		for i, target := range targets {
			field, target := element(list, i), path.Clean(target)
			at := slices.IndexFunc(mounts, func(m *warrenv1.Mount) bool { return path.Clean(m.GetTarget()) == target })
			switch {
			case at < 0:
				c.add(rule, field, "the service mounts nothing at %s: name the path of a mount in the container", target)
			case named[target]:
				c.add(rule, field, "%s is named twice: choose one way to back it up", target)
			case IsFolderOfNode(mounts[at]) && !mounts[at].GetReadOnly(): // a deploy can still turn ./data into a volume
			case whole && (!IsOnNode(mounts[at]) || mounts[at].GetReadOnly() || mounts[at].GetVolume().GetSubpath() != ""):
				c.add(rule, field, "a restore cannot replace %s by an empty volume: mount a named, writable volume "+
					"without a subpath and without driver options", target)
			}
			named[target] = true
		}
	}
	check("backup.command_mounts", b.GetCommandMounts(), true)
	check("backup.file_mounts", b.GetFileMounts(), false)
	check("backup.skipped_mounts", b.GetSkippedMounts(), false)
}

// StackBackupSchedule returns the default name of the schedule that backs up a stack.
func StackBackupSchedule(stack string) string { return "stack-backup-" + stack }

// RehearsalSchedule returns the name of the schedule that rehearses the backups of a stack.
func RehearsalSchedule(stack string) string { return "rehearsal-" + stack }

// RehearsalTimeout returns the time for the start of a rehearsal's services, and for its checks.
func RehearsalTimeout(r *warrenv1.ScheduledRehearsal) time.Duration {
	return cmp.Or(r.GetTimeout().AsDuration(), 30*time.Minute)
}
