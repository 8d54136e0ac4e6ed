//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/test/machine"
)

// The machines of the demo exist only as long as the process that created them. If the demo's
// cluster must stay up, a separate process creates the cluster and continues to run in the
// background after the demo. This file contains the id of that process.
const holderFile = "/run/warren-demo.pid"

// showAndKeep starts a separate process that shows the demo and keeps the cluster up afterwards.
func showAndKeep(ctx context.Context, programs string) error {
	if pid, err := holder(); err != nil || pid != 0 {
		return errors.Join(err, errors.New("the cluster of an earlier demo still runs: remove this cluster with \"make demo-rm\""))
	}
	told, tell, err := os.Pipe()
	if err != nil {
		return err
	}
	defer told.Close()
	command := exec.CommandContext(ctx, "/proc/self/exe", "-hold", "-bin", programs)
	command.Args[0] = os.Args[0]
	command.Stdout, command.Stderr = os.Stdout, os.Stderr
	command.ExtraFiles = []*os.File{tell}
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	// The process removes the cluster when it receives this signal.
	command.Cancel = func() error { return command.Process.Signal(syscall.SIGTERM) }
	err = command.Start()
	tell.Close()
	if err != nil {
		return err
	}
	if n, _ := told.Read(make([]byte, 1)); n == 1 {
		return command.Process.Release()
	}
	if err := command.Wait(); err != nil {
		return errors.New("the background process that keeps the cluster running has failed")
	}
	return nil
}

// hold shows the demo, and then keeps the cluster until the process receives a signal to stop. When
// the demo is over, hold writes one byte to file descriptor 3, so that the process that started it
// can end.
func hold(ctx context.Context, programs string) (err error) {
	d, err := newDemo(ctx, programs)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.lab.Close()) }()
	if err := d.tell(ctx); err != nil {
		return err
	}
	if err := os.WriteFile(holderFile, []byte(strconv.Itoa(os.Getpid())), 0o644); err != nil {
		return err
	}
	defer os.Remove(holderFile)
	d.sayHowToGoOn()
	if err := leaveTerminal(); err != nil {
		return err
	}
	told := os.NewFile(3, "told")
	_, err = told.Write([]byte{1})
	if err := errors.Join(err, told.Close()); err != nil {
		return err
	}
	<-ctx.Done()
	return nil
}

func (d *demo) sayHowToGoOn() {
	d.heading("The cluster stays up")
	fmt.Println("Go to a machine, and use warrenctl there, or from here:")
	for _, m := range []*machine.Machine{d.m1, d.m2, d.m3} {
		fmt.Printf("  sudo nsenter -t %d -a bash   # %s, %s\n", m.Leader(), m.Name(), m.IP())
	}
	fmt.Printf("  sudo bin/warrenctl --socket /proc/%d/root/run/warren/manager.sock stack ps shop\n", d.m2.Leader())
	fmt.Println("Remove the cluster with:\n  make demo-rm")
}

// leaveTerminal closes the terminal or pipe to which the demo was printed. Otherwise a program that
// reads the demo's output would wait for more output.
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

// holder returns the id of the background process that keeps a cluster up. It returns 0 if there is
// no such process.
func holder() (int, error) {
	content, err := os.ReadFile(holderFile)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	pid, err := strconv.Atoi(string(content))
	if err != nil {
		return 0, fmt.Errorf("%s: %w", holderFile, err)
	}
	// The background process may have ended, and another process may have the same id now. So check
	// the program's name.
	command, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ESRCH) {
		return 0, err
	}
	if !slices.Contains(strings.Split(string(command), "\x00"), "-hold") {
		return 0, nil
	}
	return pid, nil
}

// removeKept makes the background process remove its cluster. It returns when the cluster is
// removed.
func removeKept(ctx context.Context) error {
	pid, err := holder()
	if err != nil {
		return err
	}
	if pid == 0 {
		fmt.Println("no cluster is up")
		return nil
	}
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(process)
	if err := unix.PidfdSendSignal(process, unix.SIGTERM, nil, 0); err != nil {
		return os.NewSyscallError("pidfd_send_signal", err)
	}
	for ctx.Err() == nil {
		ended, err := unix.Poll([]unix.PollFd{{Fd: int32(process), Events: unix.POLLIN}}, 200)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("poll", err)
		}
		if ended > 0 {
			fmt.Println("the cluster is removed")
			return nil
		}
	}
	return nil
}
