package statetest

import (
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// StackVolume returns a volume of a stack, or of no stack if `stack` is empty. Its id is its name.
func StackVolume(stack, name string, edits ...func(*warrenv1.Volume)) *warrenv1.Volume {
	spec := &warrenv1.VolumeSpec{Name: name, Labels: map[string]string{specs.StackLabel: stack}}
	return edited(&warrenv1.Volume{Meta: &warrenv1.Meta{Id: name}, Spec: spec}, edits)
}

// Copy returns the stored copy of a volume on a node.
func Copy(volume, node string, slots ...string) *warrenv1.VolumeCopy {
	id := volume + "/" + node
	return &warrenv1.VolumeCopy{
		Meta: &warrenv1.Meta{Id: id}, VolumeId: volume, VolumeName: volume, NodeId: node, Slots: slots, Stored: true, DataId: id,
	}
}

// StackBackups returns the schedule `backups`, which saves the stack `shop` to a folder every five minutes.
func StackBackups(to string, runs ...*warrenv1.ScheduleRun) *warrenv1.Schedule {
	b := &warrenv1.ScheduledStackBackup{Stack: "shop", Backup: &warrenv1.ScheduledBackup{To: to, PassphraseSecret: "key"}}
	return &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "backups"}, Runs: runs, LastRun: uint64(len(runs)), Spec: &warrenv1.ScheduleSpec{
		Name: "backups", Cron: "@every 5m", Action: &warrenv1.ScheduleSpec_StackBackup{StackBackup: b},
	}}
}
