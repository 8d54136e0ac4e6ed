//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
)

const stackSchedule = "stack-backup-shop"

// stackBackup contains the fields that the drill needs from `stack backup ls`.
type stackBackup struct {
	ID            string
	At            time.Time
	BeforeRestore bool
}

// prepareStackBackups creates a schedule whose runs only the actions start.
func (d *drill) prepareStackBackups(ctx context.Context) error {
	if err := d.desk.WriteFile(ctx, "/root/s3", []byte(machine.S3Credentials), 0o600); err != nil {
		return err
	}
	return d.ctlAll(ctx, []string{
		"stack", "backup", "shop", "--schedule", "@every 1000h", "--passphrase-file", "phrase",
		"--to", "s3://backups/shop", "--s3-endpoint", machine.S3Endpoint, "--s3-credentials-file", "s3",
	})
}

// backUpStack makes a backup of the stack, during which no request may fail.
func backUpStack(ctx context.Context, d *drill, _ step) error {
	d.command(ctx, intent{}, "stack", "backup", "shop")
	// If the command has lost its leader, the run continues. It must not reach into the next round.
	return cluster.AwaitWithin(ctx, 2*commandTimeout, "the end of the backup", func(ctx context.Context) error {
		results, err := d.ctl(ctx, "schedule", "history", stackSchedule, "--format", "{{.Result}}")
		if err == nil && words("running|waiting").MatchString(results) {
			err = errors.New(oneLine(results))
		}
		return err
	})
}

// copyStack runs a copy of the stack, and removes it. No request to the original may fail.
func copyStack(ctx context.Context, d *drill, _ step) error {
	d.command(ctx, intent{}, "stack", "copy", "shop", "staging", patience)
	d.command(ctx, intent{}, "stack", "rm", "staging")
	return nil
}

// restoreByTime makes a backup before and after a deploy, and restores the stack to a time between them.
func restoreByTime(ctx context.Context, d *drill, _ step) error {
	release, first := d.application.deployed, d.command(ctx, intent{}, "stack", "backup", "shop")
	between := time.Now().Format(time.RFC3339)
	d.deploy(ctx, intent{})
	if first.exit != 0 || d.application.failed || d.command(ctx, intent{}, "stack", "backup", "shop").exit != 0 {
		return nil // the checks judge the exit codes
	}
	stops := intent{works: true, release: release, interrupts: wholeStack, cause: words("restor|stop|depend|" + starting)}
	restore := d.command(ctx, stops, "stack", "restore", "shop", "--at", between, "--yes", patience)
	var backups []stackBackup // newest first
	if err := d.list(ctx, &backups, "stack", "backup", "ls", "shop"); err != nil {
		return err
	}
	if restore.exit != 0 || len(backups) < 3 || !backups[0].BeforeRestore {
		return fmt.Errorf("the restore has ended with exit code %d, and the backups are %v", restore.exit, backups)
	}
	d.application.deployed = release
	var silent error
	if !slices.ContainsFunc(restore.output, func(l line) bool { return strings.Contains(l.text, backups[2].ID) }) {
		silent = errors.New("it has not named " + backups[2].ID)
	}
	d.expect("the restore says which backup it has chosen", silent)
	// The tasks had stopped when the restore made its own backup.
	saved, stopped := backups[2].At.Sub(d.start), backups[0].At.Sub(d.start)
	if !first.contains(saved) || !restore.contains(stopped) {
		return fmt.Errorf("the times of the backups %v are not those of their commands", backups[:3])
	}
	d.with(func(t *timeline) { t.rewinds = append(t.rewinds, rewind{span{saved, stopped}, first.to}) })
	return nil
}
