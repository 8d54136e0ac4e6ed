//go:build linux

// Package holder keeps a cluster of test machines up for "make lab" and "make demo KEEP=1". Test
// machines exist only as long as the process that created them, so test/lab/lab.sh starts that
// process in the background, and talks to it through a socket.
//
// The package never enters a lab: lab.sh does. Start reading at [Hold], or docs/design/lab.md.
package holder

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/test/cluster"
	"github.com/cuemby/warren/test/machine"
)

// namesDir contains a link for each lab that is up, from its name to its folder. lab.sh creates it.
const namesDir = "/run/warren-lab"

// Hold creates a lab with copies of the binaries in the folder `programs`, and calls `start` to
// create a cluster in it. When the lab is ready, Hold writes a line to file descriptor 3. It removes
// the lab when ctx ends, or on request. The caller must ensure that no other lab has this name.
func Hold(ctx context.Context, name, programs string, start func(context.Context, *machine.Lab) error) (err error) {
	// If the machines inherited the descriptor, lab.sh would not notice the end of this process.
	unix.CloseOnExec(3)
	lab, err := machine.NewLab(ctx, machine.Options{BinDir: programs})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lab.Close()) }()
	names := cluster.WithRestic(programs)
	if _, err := os.Stat(filepath.Join(programs, cluster.MirrorUnit)); err == nil { // the demo does not build it
		names = append([]string{cluster.MirrorUnit}, names...)
	}
	if err := lab.CopyPrograms(names...); err != nil {
		return fmt.Errorf("copy the binaries: %w", err)
	}
	if err := start(ctx, lab); err != nil {
		return err
	}
	if err := equip(ctx, lab); err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "unix", filepath.Join(lab.Dir(), "shell", "control"))
	if err != nil {
		return err
	}
	defer listener.Close()
	link := filepath.Join(namesDir, name)
	if err := os.Symlink(lab.Dir(), link); err != nil {
		return err
	}
	if err := errors.Join(leaveTerminal(), os.Chdir("/"), reportReady()); err != nil {
		return errors.Join(err, os.Remove(link))
	}
	return serve(ctx, listener, lab, func() error { return errors.Join(hangUp(lab), lab.Close(), os.Remove(link)) })
}

func reportReady() error {
	ready := os.NewFile(3, "ready")
	_, err := fmt.Fprintln(ready)
	return errors.Join(err, ready.Close())
}

// leaveTerminal closes the terminal or pipe to which this process has printed. Otherwise a program
// that reads the output would wait for more output.
func leaveTerminal() error {
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer null.Close()
	for descriptor := range 3 {
		if err := unix.Dup3(int(null.Fd()), descriptor, 0); err != nil {
			return os.NewSyscallError("dup3", err)
		}
	}
	return nil
}

// hangUp sends SIGHUP to the shells and commands in the lab's network namespace, as the end of a
// terminal does. They would keep the namespace alive.
func hangUp(lab *machine.Lab) error {
	network, err := os.Stat(lab.Network())
	if err != nil {
		return err
	}
	processes, err := os.ReadDir("/proc")
	for _, process := range processes {
		// The first thread of this process may have entered the namespace, too.
		pid, _ := strconv.Atoi(process.Name())
		if pid == 0 || pid == os.Getpid() {
			continue
		}
		if its, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", pid)); err == nil && os.SameFile(its, network) {
			_ = unix.Kill(pid, unix.SIGHUP) // it may have ended
		}
	}
	return err
}
