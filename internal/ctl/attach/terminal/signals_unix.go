//go:build unix

package terminal

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// forwarded are the signals that warrenctl receives for the program.
var forwarded = []os.Signal{
	syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGWINCH,
}

// isResize reports whether the signal means that the user's terminal has a new size.
func isResize(s os.Signal) bool { return s == syscall.SIGWINCH }

// nameOf returns the name of a signal, and whether it asks a program to end.
func nameOf(s os.Signal) (name string, ends bool) {
	number, ok := s.(syscall.Signal)
	if !ok {
		return "", false
	}
	return unix.SignalName(number), number != syscall.SIGUSR1 && number != syscall.SIGUSR2
}
