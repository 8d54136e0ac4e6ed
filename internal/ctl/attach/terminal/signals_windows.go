package terminal

import (
	"os"
	"syscall"
)

// forwarded are the signals that warrenctl receives for the program.
var forwarded = []os.Signal{os.Interrupt, syscall.SIGTERM}

// isResize returns false, because Windows has no signal for a new size of the terminal.
func isResize(os.Signal) bool { return false }

// nameOf returns the name of a signal, and whether it asks a program to end.
func nameOf(s os.Signal) (name string, ends bool) {
	if s == os.Interrupt {
		return "SIGINT", true
	}
	return "SIGTERM", true
}
