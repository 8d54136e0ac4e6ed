package failure

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"
	"syscall"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
)

// The exit codes of warrenctl. Scripts depend on them.
const (
	// Done: the command succeeded.
	Done = 0
	// Failed: the command failed or did not finish in time; standard error shows why.
	Failed = 1
	// Usage: the command line or a value in it is wrong; nothing was done.
	Usage = 2
	// Interrupted: the user pressed Ctrl-C (128 plus the signal's number, as in shells). Operations
	// that the command has already started continue.
	Interrupted = 130
)

// usageError is a mistake in the command line.
type usageError struct{ err error }

func (e usageError) Error() string { return e.err.Error() }
func (e usageError) Unwrap() error { return e.err }

// AsUsage marks err as a mistake in the command line.
func AsUsage(err error) error {
	if err == nil {
		return nil
	}
	return usageError{err}
}

// Usagef returns an error that is a mistake in the command line.
func Usagef(format string, args ...any) error { return usageError{fmt.Errorf(format, args...)} }

// ErrInterrupted is the error of a command that the user interrupted. The command has already
// printed everything that the user should know.
var ErrInterrupted = errors.New("interrupted")

// ExitError reports that a program in the cluster ended with an exit code other than 0. warrenctl
// ends with the same exit code.
type ExitError struct {
	Code int
	// Text is the message for the user. It may be empty.
	Text string
}

// Error returns the message, or the exit code if there is no message.
func (e *ExitError) Error() string {
	if e.Text == "" {
		return fmt.Sprintf("the program ended with exit code %d", e.Code)
	}
	return e.Text
}

// ExitCode returns the exit code of a command that returned err. If several errors were joined, the
// most serious one determines the code: an interruption, then a failure, then a usage error. The
// exit code of a program counts only if there is no other error.
func ExitCode(err error) int {
	all := flatten(err)
	if len(all) == 1 {
		if program, ended := errors.AsType[*ExitError](all[0]); ended {
			return program.Code
		}
	}
	code := Done
	for _, e := range all {
		switch one := exitCode(e); {
		case one == Interrupted, code == Interrupted:
			code = Interrupted
		case one == Failed, code == Failed:
			code = Failed
		default:
			code = one
		}
	}
	return code
}

func exitCode(err error) int {
	var usage usageError
	switch {
	case err == nil:
		return Done
	case errors.Is(err, ErrInterrupted), errors.Is(err, context.Canceled):
		return Interrupted
	case errors.As(err, &usage), isWire(err, connect.CodeInvalidArgument):
		return Usage
	default:
		return Failed
	}
}

// Describe returns the messages that a command prints about err: one for each joined error, and
// none for an interruption or for an ExitError without a text. The function flagOf returns the flag
// that sets a field of the API, or an empty string.
func Describe(err error, flagOf func(path string) string) []string {
	var said []string
	for _, e := range flatten(err) {
		program, ended := errors.AsType[*ExitError](e)
		if _, excerpt := errors.AsType[*ExcerptError](e); excerpt {
			continue // see Excerpts
		}
		if exitCode(e) != Interrupted && (!ended || program.Text != "") {
			said = append(said, describe(e, flagOf))
		}
	}
	return said
}

func describe(err error, flagOf func(string) string) string {
	var ce *connect.Error
	if !errors.As(err, &ce) {
		return err.Error()
	}
	// Replace only the text of the failed call. The text around it must stay, because it names the
	// object that the call was about.
	return strings.Replace(err.Error(), ce.Error(), explain(ce, flagOf), 1)
}

func explain(ce *connect.Error, flagOf func(string) string) string {
	if said := violations(ce, flagOf); said != "" {
		return said
	}
	if ce.Code() == connect.CodeUnimplemented {
		return "the manager does not support this call: it is older than this warrenctl; see `warrenctl version`"
	}
	if !rpc.IsRemote(ce) {
		return unanswered(ce)
	}
	switch ce.Code() {
	case connect.CodeAborted:
		if strings.HasSuffix(ce.Message(), ": try again") { // the manager has named the cause and the remedy
			return ce.Message()
		}
		return ce.Message() + ": another user changed it at the same time; try again"
	default:
		if ce.Message() == "" {
			return ce.Code().String()
		}
		return ce.Message()
	}
}

// unanswered describes an error that occurred between warrenctl and the managers.
func unanswered(ce *connect.Error) string {
	if none := new(client.NoAnswerError); errors.As(ce, &none) {
		return noAnswer(none)
	}
	if lost := new(client.UncertainError); errors.As(ce, &lost) {
		return "lost the connection to the manager before it answered: the change may have been made; check before you try again: " + lost.Err.Error()
	}
	if op := new(net.OpError); errors.As(ce, &op) && op.Op == "dial" {
		return unreachable(ce, op)
	}
	if ce.Code() == connect.CodeDeadlineExceeded || errors.Is(ce, context.DeadlineExceeded) {
		return "the manager accepted the call but did not answer in time: it may be overloaded or without a leader; try again"
	}
	return "lost the connection to the manager: " + ce.Message()
}

// noAnswer lists the managers with the reason why each did not answer. Managers with the same
// reason are listed together.
func noAnswer(none *client.NoAnswerError) string {
	if len(none.Tries) == 1 {
		return sole(none.Tries[0])
	}
	var said []string
	at, reached, foreign := map[string][]string{}, false, false
	for _, t := range none.Tries {
		words := brief(t)
		if at[words] == nil {
			said = append(said, words)
		}
		at[words] = append(at[words], t.Addr)
		reached = reached || t.Reached
		foreign = foreign || errors.Is(t.Err, pki.ErrForeign)
	}
	for i, words := range said {
		said[i] = strings.Join(at[words], " and ") + ": " + words
	}
	all := strings.Join(said, "; ")
	switch {
	case reached:
		return "no manager answered: " + all
	case foreign: // this error names its own remedy
		return "cannot reach any manager: " + all
	}
	return "cannot reach any manager: " + all + ": check that they run, that a firewall lets the ports through, and --host or the context"
}

// brief returns a short reason why one of several managers did not answer.
func brief(t client.Try) string {
	if op := new(net.OpError); errors.As(t.Err, &op) && op.Op == "dial" {
		if call := new(os.SyscallError); errors.As(op.Err, &call) {
			return call.Err.Error()
		}
		return op.Err.Error()
	}
	return t.Err.Error()
}

// sole returns the reason why the only manager did not answer.
func sole(t client.Try) string {
	if op := new(net.OpError); errors.As(t.Err, &op) && op.Op == "dial" {
		return unreachable(t.Err, op)
	}
	switch {
	case t.Refused:
		return t.Err.Error()
	case t.Reached:
		return "lost the connection to the manager: " + t.Err.Error()
	}
	return "cannot reach the manager at " + t.Addr + ": " + t.Err.Error()
}

// unreachable explains why no connection could be made.
func unreachable(err error, op *net.OpError) string {
	at := "the given address"
	unix := op.Net == "unix"
	if op.Addr != nil {
		at = op.Addr.String()
	}
	const other = "or name another with --socket or --host"
	const start = "start it with `systemctl start warren-manager`, " + other
	var dns *net.DNSError
	switch {
	case errors.As(err, &dns):
		return fmt.Sprintf("cannot reach the manager: the name %s has no address: check --host or the context", dns.Name)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Sprintf("cannot reach the manager at %s: permission denied: run warrenctl as root (`sudo warrenctl …`), join the group warren, %s", at, other)
	case unix && errors.Is(err, fs.ErrNotExist):
		return fmt.Sprintf("cannot reach the manager at %s: no such file: is warren-manager running? %s", at, start)
	case unix && errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Sprintf("cannot reach the manager at %s: nothing listens on it; did warren-manager stop? %s", at, start)
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Sprintf("cannot reach the manager at %s: connection refused: is warren-manager running there, and on this port? check --host or the context", at)
	case op.Timeout():
		return fmt.Sprintf("cannot reach the manager at %s: no answer: is the machine up, and does a firewall let the port through? check --host or the context", at)
	default:
		return fmt.Sprintf("cannot reach the manager at %s: %v", at, op.Err)
	}
}

func isWire(err error, code connect.Code) bool {
	return connect.CodeOf(err) == code && rpc.IsRemote(err)
}

// flatten returns the errors that were joined into err.
func flatten(err error) []error {
	if err == nil {
		return nil
	}
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok && errors.Is(err, client.ErrPlanned) {
		return nil
	}
	if !ok {
		return []error{err}
	}
	var all []error
	for _, e := range joined.Unwrap() {
		all = append(all, flatten(e)...)
	}
	return all
}
