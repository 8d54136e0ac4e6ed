package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"
)

const (
	backedUpBytes  = 10e9
	backedUpFile   = 1 << 20
	filesPerFolder = 1000
)

// filesStack is a stack with one volume. Its parameters are the registry, and the volume's settings.
const filesStack = `services:
  app:
    image: %s/hello:1
    command: sleep
    volumes: ["data:/data"]
    deploy: {update_config: {monitor: 1ms}}
volumes:
  data: {%s}
`

// deployFiles deploys filesStack, and returns the folder of its volume on the node.
func (l *backupLab) deployFiles(ctx context.Context) (string, error) {
	settings := ""
	if l.method == "files" {
		settings = "x-warren: {backup: files}"
	}
	if err := l.deploy(ctx, fmt.Sprintf(filesStack, l.Registry(), settings)); err != nil {
		return "", err
	}
	return l.shell(ctx, `printf %s /var/lib/warren/agent/volumes/named/bench_data@*/data`)
}

// measureStackBackup compares backups and restores with those of restic alone, which runs on the same
// node with its default settings, and sends the same files directly to the same S3 server.
func measureStackBackup(ctx context.Context, b *bench, l *backupLab) error {
	folder, err := l.deployFiles(ctx)
	if err != nil {
		return err
	}
	name, count := "stack_backup_"+l.method, max(100, int(b.scale*backedUpBytes/backedUpFile))
	random := rand.NewChaCha8([32]byte{})
	write := func(count, of int) error {
		return writeFiles(l.node.HostPath(folder), rand.New(random).Perm(of)[:count], backedUpFile, random)
	}
	var pauses []time.Duration
	ours := func() error {
		backup, err := l.backUp(ctx)
		pauses = append(pauses, backup.GetPause().AsDuration())
		return err
	}
	alone := func() error { return l.do(ctx, `warren-restic -r "$S3/alone" backup --quiet "$1"`, folder) }

	for _, part := range []struct {
		name  string
		count int
	}{{"_tenth", count / 10}, {"", count}} {
		if err := errors.Join(write(part.count, part.count), ours()); err != nil {
			return err
		}
		if err := l.peakMemory(ctx, b, name+part.name, fmt.Sprintf("a full backup of %d MiB", part.count)); err != nil {
			return err
		}
	}
	if err := errors.Join(l.do(ctx, `warren-restic -r "$S3/alone" init`), alone()); err != nil {
		return err
	}

	pauses = nil
	var took [2][]time.Duration
	var added [2][]float64
	for round := range b.rounds {
		if err := errors.Join(write(count/100, count), l.do(ctx, "sync")); err != nil {
			return err
		}
		for _, side := range []int{round % 2, 1 - round%2} {
			before, errBefore := folderBytes(l.Bucket())
			series, err := alternate(ctx, 1, stopwatch([]func() error{ours, alone}[side]))
			after, errAfter := folderBytes(l.Bucket())
			if err := errors.Join(errBefore, err, errAfter); err != nil {
				return err
			}
			took[side], added[side] = append(took[side], series[0][0]), append(added[side], after-before)
		}
	}
	b.ratio(name+"_ratio", ratios(took[0], took[1]), fmt.Sprintf("%d files of 1 MiB, 1 %% changed: %s", count, besideRestic(took[:])))
	b.ratio(name+"_upload_ratio", ratios(added[0], added[1]),
		fmt.Sprintf("the bucket grows by %.1f MB, with restic alone by %.1f MB", median(added[0])/1e6, median(added[1])/1e6))
	b.pauses(name, pauses)
	return measureStackRestore(ctx, b, l)
}

func measureStackRestore(ctx context.Context, b *bench, l *backupLab) error {
	const target = "/var/lib/warren/alone"
	series, err := alternate(ctx, b.rounds, stopwatch(func() error { return l.restore(ctx) }), func() (time.Duration, error) {
		took, err := stopwatch(func() error {
			return l.do(ctx, `warren-restic -r "$S3/alone" restore --quiet latest --target "$1"; sync -f "$1"`, target)
		})()
		return took, errors.Join(err, l.do(ctx, `rm -r "$1"; sync`, target))
	})
	if err != nil {
		return err
	}
	name := "stack_restore_" + l.method
	b.ratio(name+"_ratio", ratios(series[0], series[1]), "with --no-backup, until the task runs again: "+besideRestic(series))
	return l.peakMemory(ctx, b, name, "the restores")
}

func besideRestic(series [][]time.Duration) string {
	return fmt.Sprintf("%.2f s, restic alone %.2f s", median(series[0]).Seconds(), median(series[1]).Seconds())
}

func (b *bench) pauses(name string, pauses []time.Duration) {
	b.row(name+"_pause_ms", milliseconds(median(pauses)), "ms", fmt.Sprintf("the longest: %v", slices.Max(pauses).Round(time.Millisecond)))
}

// measureSmallFiles saves and restores a million small files.
func measureSmallFiles(ctx context.Context, b *bench, l *backupLab) error {
	count := int(b.scale * 1e6)
	return measureExtreme(ctx, b, l, "stack_backup_small", fmt.Sprintf("%d files of 100 bytes", count), func(folder string) error {
		return writeFiles(l.node.HostPath(folder), rand.Perm(count), 100, rand.NewChaCha8([32]byte{}))
	})
}

// measureHoles saves and restores a file with a hole of a terabyte.
func measureHoles(ctx context.Context, b *bench, l *backupLab) error {
	size := strconv.Itoa(int(b.scale * 1e12))
	return measureExtreme(ctx, b, l, "stack_backup_holes", "a hole of "+size+" bytes", func(folder string) error {
		return l.do(ctx, `cd "$1"; truncate --size "$2" sparse; echo end >>sparse`, folder, size)
	})
}

// measureExtreme makes two backups of unusual files, and restores them. It fails if the backups end
// a task or the agent, or if the names, sizes, last bytes or holes of the files do not return.
func measureExtreme(ctx context.Context, b *bench, l *backupLab, name, remark string, create func(folder string) error) error {
	const processes = `pgrep -x hello; systemctl show -p MainPID warren-agent`
	const files = `cd "$1"; find . -type f -printf '%p %s\n' | sort | md5sum
		find . -type f | sort | xargs tail -qc 100 | md5sum; find . -type f -printf '%k\n' | awk '$1 > 16384'`
	folder, err := l.deployFiles(ctx)
	if err != nil {
		return err
	}
	if err := create(folder); err != nil {
		return err
	}
	// measure runs `work`, which must not change the output of a script.
	measure := func(step, script string, work func() error) error {
		before, errBefore := l.shell(ctx, script, folder)
		took, err := stopwatch(work)()
		after, errAfter := l.shell(ctx, script, folder)
		if err := errors.Join(errBefore, err, errAfter); err != nil {
			return err
		}
		if after != before {
			return fmt.Errorf("`%s` has printed %q, and now prints %q", script, before, after)
		}
		b.row(name+step+"_s", took.Seconds(), "s", remark)
		return nil
	}
	var pauses []time.Duration
	for _, step := range []string{"_first", "_second"} {
		err := measure(step, processes, func() error {
			backup, err := l.backUp(ctx)
			pauses = append(pauses, backup.GetPause().AsDuration())
			return err
		})
		if err != nil {
			return err
		}
	}
	b.pauses(name, pauses)
	err = measure("_restore", files, func() error { return errors.Join(l.do(ctx, `touch "$1/later"`, folder), l.restore(ctx)) })
	return errors.Join(err, l.peakMemory(ctx, b, name, "all of this"))
}

// writeFiles writes a file for each number. Half of each block is random, as in the function fill.
func writeFiles(folder string, numbers []int, size int, random *rand.ChaCha8) error {
	content := make([]byte, size)
	slices.Sort(numbers)
	for _, number := range numbers {
		for block := range slices.Chunk(content, blockSize) {
			_, _ = random.Read(block[:len(block)/2])
		}
		dir := filepath.Join(folder, strconv.Itoa(number/filesPerFolder))
		if err := errors.Join(os.MkdirAll(dir, 0o755), os.WriteFile(filepath.Join(dir, strconv.Itoa(number)), content, 0o644)); err != nil {
			return err
		}
	}
	return nil
}

func folderBytes(folder string) (sum float64, err error) {
	err = filepath.Walk(folder, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && !info.IsDir() {
			sum += float64(info.Size())
		}
		return err
	})
	return sum, err
}
