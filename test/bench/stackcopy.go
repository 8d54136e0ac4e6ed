package main

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	daemons "github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/image"
)

const postgresStack = `services:
  db:
    image: %s/postgres:15
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1, start_period: 5m, start_interval: 200ms}
volumes:
  db:
`

// measureStackCopy compares a copy of PostgreSQL from a backup with restic's restore plus the stack's start.
func measureStackCopy(ctx context.Context, b *bench, l *backupLab) error {
	postgres, err := image.Postgres(ctx, "test/image/postgres.sh")
	if err != nil {
		return err
	}
	run := func(script string) func() error {
		return func() error {
			_, err := l.manager.Run(ctx, "sh", "-ec", script)
			return err
		}
	}
	fill := fmt.Sprintf("warrenctl exec bench_db sh -c 'pgbench -iq -s %d && psql -c checkpoint'", max(1, int(36*b.scale)))
	err = errors.Join(image.Push(ctx, postgres, l.Registry()+"/postgres:15", l.RegistryTransport()),
		l.deploy(ctx, fmt.Sprintf(postgresStack, l.Registry())), run(fill)())
	if err != nil {
		return err
	}
	backup, err := l.backUp(ctx)
	if err != nil {
		return err
	}
	const restore = `warren-restic -r "$S3/bench/$1/repositories/bench_db" restore --no-lock latest --target /var/lib/warren/alone`
	var ours, floor []time.Duration
	for range b.rounds {
		took, err := alternate(ctx, 1,
			stopwatch(run("warrenctl stack copy bench copy --at now")),
			stopwatch(func() error {
				return errors.Join(run("warrenctl stack rm copy bench")(), l.do(ctx, "sync"))
			}),
			stopwatch(func() error { return l.do(ctx, restore, path.Base(backup.GetLocation())) }),
			stopwatch(run("warrenctl stack deploy bench")))
		if err := errors.Join(err, l.do(ctx, "rm -r /var/lib/warren/alone; sync")); err != nil {
			return err
		}
		ours, floor = append(ours, took[0][0]), append(floor, took[2][0]+took[3][0])
	}
	b.ratio("stack_copy_postgres_ratio", ratios(ours, floor), fmt.Sprintf("%d MB: %s, including the stack's start",
		backup.GetParts()[0].GetSizeBytes()/1e6, besideRestic([][]time.Duration{ours, floor})))
	return nil
}

// measureCopyRemains makes and removes 50 copies. It fails unless the objects of the cluster, and the files,
// mounts and links of the node, are as before.
func measureCopyRemains(ctx context.Context, b *bench, l *backupLab) error {
	folder, err := l.deployFiles(ctx)
	if err == nil {
		err = l.do(ctx, `head -c 1M /dev/urandom >"$1/file"`, folder)
	}
	if err == nil {
		_, err = l.backUp(ctx)
	}
	list := func(ctx context.Context) ([]string, error) {
		objects, errObjects := l.manager.Run(ctx, "sh", "-ec", "for k in stack service task volume network secret config; do warrenctl $k ls -q; done")
		files, err := l.shell(ctx, "find /var/lib/warren ! -type d; findmnt -rno TARGET; ls /sys/class/net; find /var/lib/warren -mindepth 4 -type d")
		return strings.Fields(objects + "\n" + files), errors.Join(errObjects, err)
	}
	before, errBefore := list(ctx)
	if err := errors.Join(err, errBefore); err != nil {
		return err
	}
	count := max(2, int(50*b.scale))
	for i := range count {
		const script = `warrenctl stack copy bench "$0" --at now --monitor 0s; warrenctl stack rm "$0"`
		if _, err := l.manager.Run(ctx, "sh", "-ec", script, fmt.Sprint("copy", i)); err != nil {
			return err
		}
	}
	err = daemons.AwaitWithin(ctx, time.Minute, "the removal of the copies", func(ctx context.Context) error {
		after, err := list(ctx)
		if left := slices.DeleteFunc(after, func(name string) bool { return slices.Contains(before, name) }); len(left) > 0 {
			return fmt.Errorf("the copies have left %q", left)
		}
		return err
	})
	if err == nil {
		b.row("stack_copy_removed", float64(count), "", "copies have left no object, file, mount or link")
	}
	return err
}
