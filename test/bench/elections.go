package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// A disk stalls for up to longestStall, and then works for up to longestCalm.
	longestStall = 5 * time.Second
	longestCalm  = 20 * time.Second
	// The requests of ioctl(2) that freeze and thaw a file system: FIFREEZE and FITHAW in linux/fs.h.
	freezeRequest, thawRequest = 0xC0045877, 0xC0045878
)

// measureElections counts the elections of three managers that never fail, but have too little
// processor time and disks that stall for seconds. A client writes all the time. With LOAD=1h, it
// takes an hour. It prints its counts every minute, and an interrupt ends it with a result.
func measureElections(ctx context.Context, b *bench) (err error) {
	var disks []string
	t := &trio{bench: b, prepare: func(dir string) error {
		err := mountDisk(ctx, dir)
		if err == nil {
			disks = append(disks, dir)
		}
		return err
	}}
	defer func() {
		for _, dir := range disks {
			err = errors.Join(err, unix.Unmount(dir, unix.MNT_DETACH))
		}
		err = errors.Join(err, t.close())
	}()
	if _, err := t.start(ctx); err != nil {
		return err
	}
	before, err := t.elections()
	if err != nil {
		return err
	}
	stop, err := keepBusy(ctx, b.busy*runtime.NumCPU())
	if err != nil {
		return err
	}
	defer stop()

	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, b.load)
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	failed := make(chan error, len(disks))
	for _, dir := range disks {
		working.Go(func() { failed <- stallDisk(ctx, dir) })
	}
	var written, refused atomic.Int64
	working.Go(func() { t.keepWriting(ctx, &written, &refused) })

	var loads []float64
	for minutes := time.Tick(time.Minute); ; {
		select {
		case <-minutes:
		case <-ctx.Done():
		case err := <-failed:
			if err != nil {
				return err
			}
		}
		var system unix.Sysinfo_t
		count, err := t.elections()
		if err := errors.Join(err, unix.Sysinfo(&system)); err != nil {
			return err
		}
		loads = append(loads, float64(system.Loads[0])/(1<<unix.SI_LOAD_SHIFT))
		sorted := slices.Sorted(slices.Values(loads))
		note := fmt.Sprintf("in %v, with %d writes and %d failed ones, load average %.0f (median %.0f, at most %.0f)",
			time.Since(began).Round(time.Second), written.Load(), refused.Load(),
			loads[len(loads)-1], sorted[len(sorted)/2], sorted[len(sorted)-1])
		if ctx.Err() != nil {
			b.row("needless_elections", float64(count-before), "", note)
			return nil
		}
		fmt.Printf("  %d elections %s\n", count-before, note)
	}
}

// elections returns how often one of the managers has become the leader, according to their logs.
func (t *trio) elections() (count int, err error) {
	for _, s := range t.all {
		log, err := os.ReadFile(s.process.log.Name())
		if err != nil {
			return 0, err
		}
		count += bytes.Count(log, []byte("became leader"))
	}
	return count, nil
}

// keepWriting creates up to two services a second, through all managers in turn, until ctx ends.
// Every 50th service is large.
func (t *trio) keepWriting(ctx context.Context, written, refused *atomic.Int64) {
	for n := 0; elapse(ctx, 500*time.Millisecond); n++ {
		spec := hostSpec(fmt.Sprintf("write-%d", n), "hello:1", 0)
		if n%50 == 0 {
			spec.Task.Container.Args = []string{strings.Repeat("x", 60_000)}
		}
		_, err := t.all[n%managers].services.CreateService(ctx, &warrenv1.CreateServiceRequest{Spec: spec})
		if err == nil {
			written.Add(1)
		} else if ctx.Err() == nil {
			refused.Add(1)
			fmt.Printf("  a write has failed: %v\n", err)
		}
	}
}

// mountDisk creates a folder, and mounts a new ext4 file system on it.
func mountDisk(ctx context.Context, dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	image := filepath.Join(filepath.Dir(dir), "disk.img")
	for _, command := range [][]string{{"mkfs.ext4", "-q", image, "1G"}, {"mount", "-o", "loop", image, dir}} {
		if output, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("create a disk: %s: %w: %s", command[0], err, output)
		}
	}
	return nil
}

// stallDisk freezes the file system that is mounted on a folder again and again, until ctx ends.
func stallDisk(ctx context.Context, dir string) error {
	disk, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer disk.Close()
	for elapse(ctx, rand.N(longestCalm)) {
		if err := unix.IoctlSetInt(int(disk.Fd()), freezeRequest, 0); err != nil {
			return fmt.Errorf("freeze %s: %w", dir, err)
		}
		elapse(ctx, rand.N(longestStall))
		if err := unix.IoctlSetInt(int(disk.Fd()), thawRequest, 0); err != nil {
			return fmt.Errorf("thaw %s: %w: run `fsfreeze --unfreeze` on it", dir, err)
		}
	}
	return nil
}

// elapse lets some time pass. It returns false if ctx ends first.
func elapse(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}

// keepBusy starts processes that use all the processor time that they get.
func keepBusy(ctx context.Context, processes int) (stop func(), err error) {
	var all []*exec.Cmd
	stop = func() {
		for _, busy := range all {
			_ = busy.Process.Kill()
			_ = busy.Wait() // it was killed
		}
	}
	for range processes {
		busy := exec.CommandContext(ctx, "sh", "-c", "while :; do :; done")
		busy.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		if err := busy.Start(); err != nil {
			stop()
			return nil, err
		}
		all = append(all, busy)
	}
	return stop, nil
}
