// Package refusal contains the errors with which the managers refuse a request. Users see their
// text, which explains the reason and what to do. The errors are data: package api, or another API,
// converts them to the errors of its protocol.
//
// An error that is not a *refusal.Error is a failure of the manager.
package refusal

import (
	"errors"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Kind tells programs why a request was refused.
type Kind int

// The kinds of refusals.
const (
	NotPossibleNow Kind = iota + 1 // the state of the cluster does not allow it
	Mistake                        // the request itself is wrong
	Missing                        // an object does not exist
	Exists                         // an object exists already
	Changed                        // somebody else has changed the object
	Forbidden                      // the caller lacks the right
	Full                           // nothing is left, such as a free port
	Late                           // a node or another manager took too long
	Away                           // a node or manager that is needed cannot be reached
)

// Error is the reason why a request is refused.
type Error struct {
	Kind Kind
	// Text explains the reason and what to do.
	Text string
	// Problems are the fields of the request that are wrong. The list can be empty.
	Problems []reason.Problem
	// Unexecuted is true if the request had no effect, and another manager may accept it.
	Unexecuted bool
	// Taken is set if another service has the port or route that the request needs.
	Taken *Taken
}

// Taken describes a port or route that another service has.
type Taken struct {
	// Conflict is the text of the error without the remedy. Instead is a remedy for users of Compose
	// files.
	Conflict, Instead string
	// Holder is the service that has the port or route. It is nil if no service has it.
	Holder *warrenv1.Service
}

// Error implements error.
func (e *Error) Error() string { return e.Text }

// Messages returns the text of an error without the paths of fields. It is for texts that users read
// without the request.
func Messages(err error) string {
	refused := new(Error)
	if !errors.As(err, &refused) || len(refused.Problems) == 0 {
		return err.Error()
	}
	texts := make([]string, 0, len(refused.Problems))
	for _, p := range refused.Problems {
		texts = append(texts, p.Message)
	}
	return strings.Join(texts, "; ")
}

// Errorf returns an error of the given kind.
func Errorf(kind Kind, format string, args ...any) *Error {
	return &Error{Kind: kind, Text: fmt.Sprintf(format, args...)}
}

// NotPossible returns an error for a request that is not possible now.
func NotPossible(format string, args ...any) error { return Errorf(NotPossibleNow, format, args...) }

// NotFound returns an error for an object that does not exist. The text names the object.
func NotFound(format string, args ...any) error { return Errorf(Missing, format, args...) }

// Unavailable returns an error for a manager that cannot answer now. The text names what is missing.
// The call had no effect, and the caller may try another manager.
func Unavailable(text string) error { return &Error{Kind: Away, Text: text, Unexecuted: true} }

// Invalid returns the error for a request with these problems.
func Invalid(problems ...reason.Problem) *Error {
	return &Error{Kind: Mistake, Text: reason.DescribeProblems(problems), Problems: problems}
}

// InvalidField returns an error about one field of the request.
func InvalidField(field, message string) error {
	return Invalid(reason.NewProblem(field, message, field))
}

// ErrUninitialized is returned while a manager does not belong to a cluster.
var ErrUninitialized = errors.New("this manager does not belong to a cluster yet: run `warrenctl cluster init` on its machine")

// In converts an error about the spec of a service to an error about a request that contains the spec
// in the field `path`.
func In(path string, err error) error {
	refused := new(Error)
	if !errors.As(err, &refused) || len(refused.Problems) == 0 {
		return err
	}
	return Invalid(ProblemsIn(path, refused.Problems)...)
}

// ProblemsIn converts problems in the spec of a service to problems in a request that contains the
// spec in the field `path`.
func ProblemsIn(path string, problems []reason.Problem) []reason.Problem {
	moved := make([]reason.Problem, 0, len(problems))
	for _, p := range problems {
		inner := strings.TrimPrefix(p.Field, "spec.")
		if inner == "spec" {
			inner = ""
		}
		moved = append(moved, reason.NewProblem(p.Rule, p.Message, path, inner))
	}
	return moved
}
