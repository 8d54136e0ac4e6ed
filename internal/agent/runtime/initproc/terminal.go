package initproc

import (
	"os"
	"syscall"
	"unsafe"
)

// isTerminal reports whether standard input is a terminal. It asks the kernel, because other
// character devices, such as /dev/null, are no terminals.
func isTerminal() bool {
	var group int32
	_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, os.Stdin.Fd(), syscall.TIOCGPGRP, uintptr(unsafe.Pointer(&group)))
	return errno == 0
}
