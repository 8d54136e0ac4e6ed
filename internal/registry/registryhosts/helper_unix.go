//go:build unix

package registryhosts

import (
	"os/exec"
	"syscall"
)

// cancelGroup prepares a command so that at the timeout, all its processes end. A credential helper
// may start another program, such as gpg, and wait for it. So the signal goes to the process group.
func cancelGroup(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
}
