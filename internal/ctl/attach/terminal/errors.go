package terminal

import "fmt"

// readError means that standard input could not be read.
type readError struct{ err error }

// Error implements error.
func (e *readError) Error() string { return "read standard input: " + e.err.Error() }

// Unwrap implements errors.
func (e *readError) Unwrap() error { return e.err }

// panicError is a panic in a goroutine. run repeats it after it has restored the terminal.
type panicError struct {
	panicked any
	stack    []byte
}

// Error implements error.
func (e *panicError) Error() string { return fmt.Sprintf("%v\n\n%s", e.panicked, e.stack) }
