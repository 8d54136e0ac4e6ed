package risks

import (
	"slices"

	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/rules/scope"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// backupNotices returns the age of the last good backup of each stack that has a schedule.
func (c *check) backupNotices() (notices []string) {
	judge := condition.New(c.Snapshot, c.now)
	fails := func(schedule *warrenv1.Schedule) bool { return judge.FailedRun(schedule) != nil }
	for stack := range c.Snapshot.Stacks() {
		name := stack.GetMeta().GetId()
		text := judge.BackupAge(name)
		if slices.ContainsFunc(stackdata.Schedules(c.Snapshot, name), fails) {
			text += "; its backups fail: see `warrenctl why stack " + name + "`"
		}
		if text != "" {
			notices = append(notices, "stack "+name+": "+text)
		}
	}
	return notices
}

// scheduleOf returns the name of a schedule whose next run saves a volume, or "".
func (c *check) scheduleOf(volume string) string {
	if c.scheduled != nil {
		return c.scheduled[volume]
	}
	c.scheduled = map[string]string{}
	for schedule := range c.Snapshot.Schedules() {
		names := []string{schedule.GetSpec().GetVolumeBackup().GetVolume()}
		if stack := schedule.GetSpec().GetStackBackup().GetStack(); c.Snapshot.Stack(stack) != nil {
			parts, _ := stackdata.Of(c.Snapshot, stack)
			for _, p := range parts {
				if p.GetMethod() != warrenv1.BackupMethod_BACKUP_METHOD_NONE {
					names = append(names, stackdata.Names(p.BackupPart)...)
				}
			}
		}
		for _, name := range names {
			c.scheduled[name] = schedule.GetMeta().GetId()
		}
	}
	return c.scheduled[volume]
}

// stackRemedy returns how backups of a stack protect a volume or a path on the machine `host`. It returns ""
// if the owner of the data belongs to no stack.
func (c *check) stackRemedy(owner scope.Spec, data, host string) string {
	const flags = " --schedule '@every 15m' --to s3://BUCKET/PREFIX --passphrase-file FILE`"
	stack := scope.StackOf(owner)
	switch b := stackdata.BackupWith(c.Snapshot, stack, data); {
	case c.Snapshot.Stack(stack) == nil:
		return ""
	case len(stackdata.Schedules(c.Snapshot, stack)) == 0:
		return "back up its stack to another place: `warrenctl stack backup " + stack + flags
	case b.VolumeBackup == nil:
		return "see what the backups of its stack contain: `warrenctl stack backup " + stack + " --dry-run`"
	case b.GetManager() == host:
		return "back up its stack to another place, too: `warrenctl stack backup " + stack + " --name offsite-" + stack + flags
	}
	return "after the machine is lost, restore the backup on other nodes: `warrenctl stack restore " + stack + "`"
}
