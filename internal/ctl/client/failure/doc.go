// Package failure decides which message a failed command prints, and its exit code.
//
// The package contains the exit codes and marks errors that are the user's own mistakes. It
// translates errors of the transport and of the API into sentences that name the object and the
// remedy: for example a manager that cannot be reached, a field that the manager refused (named by
// its flag), or a call that was interrupted. It never prints, and does not decide about retries.
//
// Start reading at Describe and ExitCode.
package failure
