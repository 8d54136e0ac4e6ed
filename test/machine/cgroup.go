//go:build linux

package machine

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// The host has one cgroup hierarchy with cgroup v2, or one for each controller with v1. In each
// hierarchy, every test machine gets a cgroup below cgroupBase. systemd-nspawn makes this cgroup
// the root of the machine's cgroup namespace, so machines do not see each other's cgroups. Through
// this cgroup, all processes of a machine can be found and killed.
const cgroupBase = "warren-test"

// cgroupPatience is the usual limit of the wait for a busy cgroup.
const cgroupPatience = 30 * time.Second

// hierarchies returns the folders at which the host's cgroup hierarchies are mounted. The value is
// true for a hierarchy of cgroup v2.
func hierarchies() (map[string]bool, error) {
	points, err := mountTable()
	if err != nil {
		return nil, err
	}
	found := map[string]bool{}
	for _, point := range points {
		if under := point.path == "/sys/fs/cgroup" || strings.HasPrefix(point.path, "/sys/fs/cgroup/"); !under {
			continue
		}
		if point.kind == "cgroup" || point.kind == "cgroup2" {
			found[point.path] = point.kind == "cgroup2"
		}
	}
	if len(found) == 0 {
		return nil, errors.New("no cgroup hierarchy is mounted under /sys/fs/cgroup")
	}
	return found, nil
}

// createCgroups creates the cgroups of a machine, and returns their folders.
func createCgroups(lab, machine string) ([]string, error) {
	roots, err := hierarchies()
	if err != nil {
		return nil, err
	}
	var dirs []string
	for root, unified := range roots {
		dir := root
		for _, name := range []string{cgroupBase, lab, machine} {
			if unified && root == "/sys/fs/cgroup" { // beside version 1, crun refuses controllers in version 2
				if err := delegateControllers(dir, dir == root); err != nil {
					return nil, err
				}
			}
			parent := dir
			dir = filepath.Join(dir, name)
			if err := os.Mkdir(dir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
				return nil, err
			}
			if !unified {
				if err := inheritCpuset(parent, dir); err != nil {
					return nil, err
				}
			}
		}
		dirs = append(dirs, dir)
	}
	return dirs, nil
}

// delegateControllers allows the child cgroups of dir to use all controllers that dir has. This is
// needed only with cgroup v2.
func delegateControllers(dir string, root bool) error {
	controllers, err := os.ReadFile(filepath.Join(dir, "cgroup.controllers"))
	if err != nil {
		return err
	}
	enabled, err := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control"))
	if err != nil {
		return err
	}
	present := strings.Fields(string(enabled))
	for controller := range strings.FieldsSeq(string(controllers)) {
		if slices.Contains(present, controller) {
			continue
		}
		enable := func() error {
			return os.WriteFile(filepath.Join(dir, "cgroup.subtree_control"), []byte("+"+controller), 0)
		}
		err := enable()
		if errors.Is(err, syscall.EBUSY) && root {
			// If this program runs in a container, its root cgroup is an ordinary cgroup. The
			// kernel does not allow such a cgroup to have both processes of its own and children
			// with controllers. So move the processes to a child cgroup first.
			if err = moveProcesses(dir, filepath.Join(dir, "init")); err == nil {
				err = enable()
			}
		}
		// EINVAL means that the kernel does not allow child cgroups to use this controller.
		if err != nil && !errors.Is(err, syscall.EINVAL) {
			return err
		}
	}
	return nil
}

func moveProcesses(from, to string) error {
	if err := os.Mkdir(to, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	pids, err := processesIn(from)
	if err != nil {
		return err
	}
	for _, pid := range pids {
		err := os.WriteFile(filepath.Join(to, "cgroup.procs"), []byte(strconv.Itoa(pid)), 0)
		// ESRCH means that the process has ended, and EINVAL that it is a kernel thread, which
		// cannot be moved.
		if err != nil && !errors.Is(err, syscall.ESRCH) && !errors.Is(err, syscall.EINVAL) {
			return err
		}
	}
	return nil
}

// inheritCpuset copies the parent's lists of processors and memory nodes to a new cgroup of version
// 1. While these lists are empty, the kernel allows no process in the cgroup.
func inheritCpuset(parent, dir string) error {
	for _, name := range []string{"cpuset.cpus", "cpuset.mems"} {
		path := filepath.Join(dir, name)
		own, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if len(bytes.TrimSpace(own)) > 0 {
			continue
		}
		inherited, err := os.ReadFile(filepath.Join(parent, name))
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, inherited, 0); err != nil {
			return err
		}
	}
	return nil
}

// killCgroups kills every process in the cgroups with this name, in all hierarchies. It returns
// when all these processes have ended.
func killCgroups(name string) error {
	roots, err := hierarchies()
	if err != nil {
		return err
	}
	// In cgroup v1, a frozen process ends only after it is thawed. An agent can freeze its tasks until
	// it is killed itself.
	killed := make(chan struct{})
	var thawing sync.WaitGroup
	defer thawing.Wait()
	defer close(killed)
	thawing.Go(func() { keepThawed(filepath.Join("/sys/fs/cgroup/freezer", cgroupBase, name), killed) })
	for root := range roots {
		dir := filepath.Join(root, cgroupBase, name)
		for {
			pids, err := processesUnder(dir)
			if err != nil {
				return err
			}
			if len(pids) == 0 {
				break
			}
			for _, pid := range pids {
				if err := killProcess(pid); err != nil {
					return fmt.Errorf("kill process %d: %w", pid, err)
				}
			}
		}
	}
	return nil
}

// keepThawed thaws the cgroups below dir repeatedly, until `done` is closed.
func keepThawed(dir string, done <-chan struct{}) {
	for {
		select {
		case <-done:
			return
		case <-time.After(100 * time.Millisecond):
		}
		// Errors mean that a cgroup was removed, or that the host has cgroup v2.
		_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
			if filepath.Base(path) == "freezer.state" {
				_ = os.WriteFile(path, []byte("THAWED"), 0)
			}
			return nil
		})
	}
}

// removeCgroups removes the cgroups with this name in all hierarchies. They must contain no
// processes. patience limits the wait for a cgroup that is still busy.
func removeCgroups(name string, patience time.Duration) error {
	roots, err := hierarchies()
	if err != nil {
		return err
	}
	for root := range roots {
		var dirs []string
		top := filepath.Join(root, cgroupBase, name)
		err := filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, dir := range slices.Backward(dirs) {
			if err := removeCgroup(dir, patience); err != nil {
				return err
			}
		}
		// The last lab also removes the folder that all labs share. While another lab uses this
		// folder, the kernel refuses to remove it.
		_ = os.Remove(filepath.Join(root, cgroupBase))
	}
	return nil
}

// removeCgroup removes one cgroup, whose folder is dir. It must retry, because the kernel can keep
// a cgroup busy for a moment after its last process has ended. cgroup v1 has no event for which
// removeCgroup could wait.
func removeCgroup(dir string, patience time.Duration) error {
	for deadline := time.Now().Add(patience); ; time.Sleep(5 * time.Millisecond) {
		err := unix.Rmdir(dir)
		if err == nil || errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if !errors.Is(err, syscall.EBUSY) || time.Now().After(deadline) {
			return &fs.PathError{Op: "remove", Path: dir, Err: err}
		}
	}
}

func processesUnder(dir string) ([]int, error) {
	var all []int
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() {
			var pids []int
			pids, err = processesIn(path)
			all = append(all, pids...)
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENODEV) { // removed meanwhile
			return nil
		}
		return err
	})
	return all, err
}

func processesIn(dir string) ([]int, error) {
	content, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	// This cgroup is threaded. Its processes are listed in the parent cgroup.
	if errors.Is(err, syscall.EOPNOTSUPP) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var pids []int
	for field := range strings.FieldsSeq(string(content)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, err
		}
		if pid != 0 { // 0 is a process in another process namespace
			pids = append(pids, pid)
		}
	}
	return pids, nil
}

// killProcess kills a process and waits until it has ended.
func killProcess(pid int) error {
	handle, err := unix.PidfdOpen(pid, 0)
	// Depending on the kernel, EINVAL or ENOENT means that the pid no longer belongs to a process.
	if errors.Is(err, unix.ESRCH) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOENT) {
		return nil
	}
	if err != nil {
		return os.NewSyscallError("pidfd_open", err)
	}
	defer unix.Close(handle)
	if err := unix.PidfdSendSignal(handle, unix.SIGKILL, nil, 0); err != nil && !errors.Is(err, unix.ESRCH) {
		return os.NewSyscallError("pidfd_send_signal", err)
	}
	for {
		_, err := unix.Poll([]unix.PollFd{{Fd: int32(handle), Events: unix.POLLIN}}, -1)
		if !errors.Is(err, unix.EINTR) {
			return os.NewSyscallError("poll", err)
		}
	}
}
