package main

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	daemons "github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
	"github.com/cuemby/warren/test/machine"
)

// backupLab has a manager, a node and an S3 server. Backups need test machines, because restic runs in
// a systemd unit. The stack is called "bench".
type backupLab struct {
	*machine.Lab
	manager, node *machine.Machine
	// method is how the backups must be made consistent: files, copy, or snapshot (on btrfs).
	method string
}

// onBackupLab returns a benchmark that runs in a new backupLab.
func onBackupLab(method string, measure func(context.Context, *bench, *backupLab) error) func(context.Context, *bench) error {
	return func(ctx context.Context, b *bench) error {
		lab, err := machine.NewLab(ctx, machine.Options{BinDir: b.bin})
		if err != nil {
			return err
		}
		l := &backupLab{Lab: lab, method: method}
		if err = l.start(ctx, b.bin); err == nil {
			err = measure(ctx, b, l)
		}
		return errors.Join(err, lab.Close())
	}
}

func (l *backupLab) start(ctx context.Context, bin string) (err error) {
	if err := errors.Join(l.CopyPrograms(daemons.WithRestic(bin)...), l.StartS3(ctx, ".")); err != nil {
		return err
	}
	if l.manager, err = l.Boot(ctx, "m1"); err != nil {
		return err
	}
	boot := l.Boot
	if l.method == "snapshot" {
		boot = l.BootOnBtrfs
	}
	if l.node, err = boot(ctx, "m2"); err != nil {
		return err
	}
	if err := daemons.Start(ctx, l.Registry(), nil, l.manager, l.node); err != nil {
		return err
	}
	hello, err := image.Build(ctx, "1")
	if err != nil {
		return err
	}
	_, err = l.ctl(ctx, "node", "pause", "m1")
	for _, m := range l.Machines() {
		err = errors.Join(err, m.WriteFile(ctx, "/root/s3", []byte(machine.S3Credentials), 0o600),
			m.WriteFile(ctx, "/root/phrase", []byte("the benchmark's backups"), 0o600))
	}
	return errors.Join(err, image.Push(ctx, hello["1"], l.Registry()+"/hello:1", l.RegistryTransport()))
}

func (l *backupLab) ctl(ctx context.Context, args ...string) (string, error) {
	return l.manager.Run(ctx, append([]string{"warrenctl"}, args...)...)
}

// shell runs a script on the node. restic finds its keys there, and $S3 is the bucket.
func (l *backupLab) shell(ctx context.Context, script string, args ...string) (string, error) {
	return l.node.Run(ctx, append([]string{
		"env", "AWS_ACCESS_KEY_ID=" + machine.S3User, "AWS_SECRET_ACCESS_KEY=" + machine.S3Password,
		"RESTIC_PASSWORD_FILE=/root/phrase", "S3=s3:" + machine.S3Endpoint + "/backups", "sh", "-ec", script, "sh",
	}, args...)...)
}

// do is like shell, without the output.
func (l *backupLab) do(ctx context.Context, script string, args ...string) error {
	_, err := l.shell(ctx, script, args...)
	return err
}

// deploy deploys the stack, with a backup schedule that does not run by itself. A long pause is a
// result, so it does not make a backup fail.
func (l *backupLab) deploy(ctx context.Context, compose string) error {
	if err := l.manager.WriteFile(ctx, "/root/compose.yaml", []byte(compose), 0o600); err != nil {
		return err
	}
	if _, err := l.ctl(ctx, "stack", "deploy", "bench"); err != nil {
		return err
	}
	_, err := l.ctl(ctx, "stack", "backup", "bench", "--schedule", "@every 1000h", "--max-pause", "1m", "--passphrase-file", "phrase",
		"--to", "s3://backups/bench", "--s3-endpoint", machine.S3Endpoint, "--s3-credentials-file", "s3")
	return err
}

func (l *backupLab) backUp(ctx context.Context) (*warrenv1.StackBackup, error) {
	text, err := l.manager.Run(ctx, "sh", "-c", "warrenctl stack backup bench -o json 2>log || { cat log; exit 1; }")
	if err != nil {
		return nil, err
	}
	backup := &warrenv1.StackBackup{}
	err = protojson.Unmarshal([]byte(text), backup)
	for _, part := range backup.GetParts() {
		if texts.Enum(part.GetMethod()) != l.method {
			return nil, fmt.Errorf("the backup has used %v instead of %s", part.GetMethod(), l.method)
		}
	}
	return backup, err
}

func (l *backupLab) restore(ctx context.Context) error {
	_, err := l.ctl(ctx, "stack", "restore", "bench", "--no-backup", "--yes")
	return err
}

// peakMemory prints the most memory that the agent and the manager have used so far.
func (l *backupLab) peakMemory(ctx context.Context, b *bench, name, after string) error {
	const script = `awk '$1 == "VmHWM:" { print $2 * 1024 / 1e6 }' "/proc/$(systemctl show --value -p MainPID "$1")/status"`
	agent, errAgent := numberFrom(ctx, l.node, script, daemons.AgentUnit)
	manager, err := numberFrom(ctx, l.manager, script, daemons.ManagerUnit)
	if err := errors.Join(errAgent, err); err != nil {
		return err
	}
	b.row(name+"_agent_mb", agent, "MB", fmt.Sprintf("the agent's peak after %s; the manager's: %.0f MB", after, manager))
	return nil
}
