package agent

import (
	"context"
	"path/filepath"

	"github.com/cuemby/warren/internal/agent/backups"
	"github.com/cuemby/warren/internal/agent/backups/resticunit"
	"github.com/cuemby/warren/internal/agent/backups/restores"
	"github.com/cuemby/warren/internal/agent/tasks/exec"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// backupCopiesDir is beside the volumes, because reflinks need the same file system.
func (c Config) backupCopiesDir() string { return filepath.Join(c.DataDir, "volumes", "backup-copies") }

// startBackups prepares for backups and restores of stacks, after the supervisor has started.
func (a *agent) startBackups(ctx context.Context) {
	copies := backups.NewCopies(a.backupCopiesDir(), a.volumes, a.mirrors)
	a.volumes.Deleted = copies.Recheck // only a session deletes volumes, and none exists yet
	a.opened.run(ctx, copies.Run)
	commands := &exec.Server{Runtime: a.runtime, Tasks: a.tasks.Tasks}
	a.backups = &backups.Server{
		Volumes: a.volumes, Mirrors: a.mirrors, Copies: copies,
		Restic: resticunit.New(ctx, filepath.Join(a.RunDir, "restic"), filepath.Join(a.DataDir, "restic-cache")),
		Freeze: a.runtime.Freeze, AwaitLostUsers: a.tasks.AwaitLostUsers, Run: commands.Run,
	}
	a.restores = &restores.Server{Restic: a.backups.Restic, Volumes: a.volumes, Mirrors: a.mirrors, Tasks: a.tasks, Commands: commands}
}

func (a *agent) backUp(ctx context.Context, p *warrenv1.BackUpPurpose, s resticunit.Stream) error {
	a.restores.Sweep(ctx, p)
	return a.backups.BackUp(ctx, p, s)
}
