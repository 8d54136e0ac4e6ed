package sets

import (
	"context"
	"crypto/rand"
	"maps"
	"os"
	"path/filepath"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// temporaryPrefix begins the names of temporary targets in specs.BackupFolder.
const temporaryPrefix = ".copy-"

// Temporary is a target on this manager's disk for one backup, from which a stack is copied. Its
// passphrase exists only in memory.
type Temporary struct {
	// Schedule describes the target for Begin. It is not part of the state.
	Schedule *warrenv1.ScheduleSpec
	store    *Store
	source   source
}

// NewTemporary creates a target for a stack. The caller must remove it.
func (s *Store) NewTemporary(stack string) (*Temporary, error) {
	dir, err := os.MkdirTemp(specs.BackupFolder, temporaryPrefix)
	if err != nil {
		return nil, refusal.NotPossible("the leader has no place for the data (%v): set one with `warrenctl stack backup %s --to TARGET`", err, stack)
	}
	to := &warrenv1.ScheduledBackup{To: dir, PassphraseSecret: "temporary"}
	t := &Temporary{store: s, source: source{Settings: targets.Settings{To: dir}, passphrases: []string{rand.Text()}, temporary: true}}
	t.Schedule = &warrenv1.ScheduleSpec{Name: id.New(), Cron: "@daily", Action: &warrenv1.ScheduleSpec_StackBackup{
		StackBackup: &warrenv1.ScheduledStackBackup{Stack: stack, Backup: to},
	}}
	s.temporary.Store(to, t.source)
	return t, nil
}

// Choose is like Store.Choose.
func (t *Temporary) Choose(ctx context.Context, stack string, choice *warrenv1.BackupChoice) (*Backup, error) {
	return t.store.chooseIn(ctx, stack, choice, func(s *search) error {
		tree, err := targets.OpenTree(t.source.Settings)
		if err != nil {
			return err
		}
		return s.inTree(ctx, set{store: t.store, source: t.source, tree: tree})
	})
}

// Remove deletes the target.
func (t *Temporary) Remove() {
	s, b := t.store, t.Schedule.GetStackBackup()
	s.temporary.Delete(b.GetBackup())
	s.mu.Lock()
	delete(s.upkeep, s.nameOf(b.GetStack(), t.Schedule.GetName()))
	maps.DeleteFunc(s.keys, func(_ keyID, k *key) bool { return k.passphrase == t.source.passphrases[0] })
	s.mu.Unlock()
	s.removeFolder(t.source.To)
}

// RemoveTemporaries deletes the targets that a killed manager has left. Call it when the manager starts.
func (s *Store) RemoveTemporaries() {
	left, _ := filepath.Glob(filepath.Join(specs.BackupFolder, temporaryPrefix+"*")) // the pattern is valid
	for _, dir := range left {
		s.removeFolder(dir)
	}
}

func (s *Store) removeFolder(dir string) {
	if err := os.RemoveAll(dir); err != nil {
		s.o.Logger.Warn("cannot delete a temporary backup", "error", err)
	}
}
