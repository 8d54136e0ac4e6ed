package api

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"strconv"
	"strings"

	"buf.build/gen/go/bufbuild/protovalidate/protocolbuffers/go/buf/validate"
	"buf.build/go/protovalidate"
	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/cuemby/warren/internal/manager/queries/events"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/consensus"
	"github.com/cuemby/warren/internal/manager/transport/forward"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/pki"
)

// connectError converts any error to the error that the caller receives. It chooses a code if the
// error has none.
func connectError(err error) *connect.Error {
	var told *refusal.Error
	var broken *protovalidate.ValidationError
	var already *connect.Error
	switch {
	case errors.As(err, &told):
		return withProblems(rpc.NewError(codes[told.Kind], told), told.Problems)
	case errors.As(err, &broken):
		reword(broken.Violations)
		problems := problemsOf(broken)
		return withProblems(connect.NewError(connect.CodeInvalidArgument, reason.DescribeProblems(problems)), problems)
	case errors.As(err, &already):
		return already
	case errors.Is(err, refusal.ErrUninitialized):
		return rpc.NewError(connect.CodeFailedPrecondition, refusal.ErrUninitialized)
	case errors.Is(err, authority.ErrToken), errors.Is(err, authority.ErrTokenExpired), errors.Is(err, authority.ErrTokenUsed), errors.Is(err, authority.ErrRemoved),
		errors.Is(err, authority.ErrUserRemoved), errors.Is(err, authority.ErrSignedOut), errors.Is(err, authority.ErrExpiredRefused):
		return rpc.NewError(connect.CodeUnauthenticated, err)
	case errors.Is(err, pki.ErrRequest):
		return rpc.NewError(connect.CodeInvalidArgument, err)
	case errors.Is(err, pki.ErrClock):
		return rpc.NewError(connect.CodeFailedPrecondition, err)
	// Check for ErrUnknownOutcome first, because this error can wrap the errors of the cases below.
	case errors.Is(err, consensus.ErrUnknownOutcome):
		return connect.Errorf(connect.CodeUnavailable, "%v: check the current state before you try again", err)
	case errors.Is(err, consensus.ErrStalled):
		return connect.Errorf(connect.CodeUnavailable, "%v: nothing was changed; try again when they answer", consensus.ErrStalled)
	case errors.Is(err, consensus.ErrTooMany), errors.Is(err, consensus.ErrAlone):
		return rpc.NewError(connect.CodeFailedPrecondition, err)
	case errors.Is(err, consensus.ErrNotLeader):
		return connect.Errorf(connect.CodeUnavailable, "%v: try again, or ask another manager", consensus.ErrNotLeader)
	case errors.Is(err, consensus.ErrNotRunning):
		return rpc.NewError(connect.CodeUnavailable, consensus.ErrNotRunning)
	case errors.Is(err, consensus.ErrClosed):
		return connect.Errorf(connect.CodeUnavailable, "%v: try again", consensus.ErrClosed)
	case errors.Is(err, consensus.ErrInitialized), errors.Is(err, state.ErrExists):
		return rpc.NewError(connect.CodeAlreadyExists, err)
	case errors.Is(err, state.ErrNotFound):
		return rpc.NewError(connect.CodeNotFound, err)
	case errors.Is(err, state.ErrConflict):
		return rpc.NewError(connect.CodeAborted, err)
	case errors.Is(err, events.ErrOverrun):
		return rpc.NewError(connect.CodeDataLoss, err)
	case errors.Is(err, context.DeadlineExceeded):
		return rpc.NewError(connect.CodeDeadlineExceeded, err)
	case errors.Is(err, context.Canceled):
		return rpc.NewError(connect.CodeCanceled, err)
	}
	return connect.Errorf(connect.CodeInternal, "%v (an internal error of the manager: see its log)", err)
}

// unexecuted reports whether a call with this error was certainly not executed, so that it can be
// repeated safely.
func unexecuted(err error) bool {
	if told := new(refusal.Error); errors.As(err, &told) {
		return told.Unexecuted
	}
	if already := new(connect.Error); errors.As(err, &already) || errors.Is(err, consensus.ErrUnknownOutcome) {
		return false
	}
	return errors.Is(err, consensus.ErrStalled) || errors.Is(err, consensus.ErrNotLeader) || errors.Is(err, consensus.ErrNotRunning)
}

// codes contains the code of each kind of refusal.
var codes = map[refusal.Kind]connect.Code{
	refusal.NotPossibleNow: connect.CodeFailedPrecondition,
	refusal.Mistake:        connect.CodeInvalidArgument,
	refusal.Missing:        connect.CodeNotFound,
	refusal.Exists:         connect.CodeAlreadyExists,
	refusal.Changed:        connect.CodeAborted,
	refusal.Forbidden:      connect.CodePermissionDenied,
	refusal.Full:           connect.CodeResourceExhausted,
	refusal.Late:           connect.CodeDeadlineExceeded,
	refusal.Away:           connect.CodeUnavailable,
}

// problemsOf returns the problems that the validation library has found in a request.
func problemsOf(broken *protovalidate.ValidationError) []reason.Problem {
	var problems []reason.Problem
	for _, v := range broken.ToProto().GetViolations() {
		problems = append(problems, reason.Problem{
			Rule: v.GetRuleId(), Field: protovalidate.FieldPathString(v.GetField()), Message: cmp.Or(v.GetMessage(), "breaks the rule "+v.GetRuleId()),
		})
	}
	return problems
}

// withProblems adds the problems to the error, in the form that callers receive.
func withProblems(e *connect.Error, problems []reason.Problem) *connect.Error {
	if len(problems) == 0 {
		return e
	}
	broken := &validate.Violations{}
	for _, p := range problems[:min(len(problems), reason.MaxProblems)] {
		broken.Violations = append(broken.Violations, &validate.Violation{Field: fieldPath(p.Field), RuleId: new(p.Rule), Message: new(p.Message)})
	}
	if detail, err := connectproto.NewErrorDetail(broken); err == nil {
		e = e.WithDetail(detail)
	}
	return e
}

// fieldPath parses the path of a field, such as spec.task.container.env[2].
func fieldPath(path string) *validate.FieldPath {
	all := &validate.FieldPath{}
	if path == "" {
		return all
	}
	for name := range strings.SplitSeq(path, ".") {
		name, index, indexed := strings.Cut(strings.TrimSuffix(name, "]"), "[")
		element := &validate.FieldPathElement{FieldName: new(name)}
		if n, err := strconv.Atoi(index); indexed && err == nil {
			element.Subscript = &validate.FieldPathElement_Index{Index: uint64(n)}
		}
		all.Elements = append(all.Elements, element)
	}
	return all
}

// outcome returns the interceptor that converts the errors and panics of handlers to errors for the
// caller. It also logs internal errors.
func outcome(logger *slog.Logger) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) (err error) {
			defer func() { err = settle(ctx, logger, spec.Procedure, err, recover()) }()
			return next(ctx, spec, stream)
		}
	}
}

// settle converts the error or panic of a handler to the error that the caller receives.
func settle(ctx context.Context, logger *slog.Logger, procedure string, err error, panicked any) error {
	if panicked != nil {
		logger.ErrorContext(ctx, "call panicked", "rpc", procedure, "panic", panicked, "stack", string(debug.Stack()))
		return connect.NewError(connect.CodeInternal, "internal error of the manager: see its log")
	}
	if err == nil {
		return nil
	}
	told := connectError(err)
	if info, called := connect.CallInfoForServerContext(ctx); called && unexecuted(err) {
		info.ResponseHeader().Set(forward.UnexecutedHeader, "true")
	}
	// Log the error as a failure only if connectError has chosen the code internal. An error that
	// already had a code was explained where it occurred, or is the caller's mistake.
	if already := new(connect.Error); told.Code() == connect.CodeInternal && !errors.As(err, &already) {
		logger.ErrorContext(ctx, "call failed", "rpc", procedure, "error", err)
	} else {
		logger.DebugContext(ctx, "call refused", "rpc", procedure, "code", told.Code().String(), "error", err)
	}
	return told
}
