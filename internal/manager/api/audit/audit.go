package audit

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxText limits the length of each text in a record, because callers choose some of the texts.
const maxText = 256

// maxCommand limits the length of the command that a user has run, and of the lists of what
// programs can reach. It is longer than maxText, because an SQL query or a script can be longer,
// and its end matters as much as its beginning.
const maxCommand = 8 << 10

// Log is the audit log.
type Log struct {
	// Recorded, if set, receives the fields of each record.
	Recorded func(who caller.Caller, fields map[string]string)

	rules    access.Rules
	to       []*slog.Logger
	refusals refusalLimit
}

// New returns an audit log that writes to `logger`. If `file` is not nil, the log also writes JSON
// lines to this file.
func New(rules access.Rules, logger *slog.Logger, file io.Writer) *Log {
	l := &Log{rules: rules, to: []*slog.Logger{logger.With("audit", true)}}
	if file != nil {
		l.to = append(l.to, slog.New(slog.NewJSONHandler(file, nil)))
	}
	return l
}

// entry collects what a record of the audit log contains about one call.
type entry struct {
	procedure string
	began     time.Time
	what      subject
	reach     reach
	deploy    *warrenv1.DeployStackRequest // nil for other calls
	result    result
	refused   error // why the call was refused before its request was read
	written   bool
}

type entryKey struct{}

// unreadable is the error in the record of a call whose request has no valid format. The library's
// own text could contain a part of the request.
const unreadable = "the request could not be read"

// Handler returns a handler that passes calls to the handler `next`. If a call fails before it
// reaches the interceptor, because its message cannot be decoded, the handler records this call.
func (l *Log) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || !l.rules[r.URL.Path].GetWrite() {
			next.ServeHTTP(w, r)
			return
		}
		e := &entry{procedure: r.URL.Path, began: time.Now()}
		ctx := context.WithValue(r.Context(), entryKey{}, e)
		next.ServeHTTP(w, r.WithContext(ctx))
		switch {
		case e.written:
		case e.refused != nil:
			l.recordOutcome(ctx, e, e.refused)
		default:
			l.write(ctx, e, connect.CodeInvalidArgument.String(), unreadable)
		}
	})
}

// Refuse sets the error in the record of a call that never reaches the interceptor.
func Refuse(ctx context.Context, err error) {
	if e, ok := ctx.Value(entryKey{}).(*entry); ok {
		e.refused = err
	}
}

// SignIn records that a person has signed in to the dashboard, or why not. ctx contains the person.
func (l *Log) SignIn(ctx context.Context, began time.Time, err error) {
	l.recordOutcome(ctx, &entry{procedure: "SignIn", began: began}, err)
}

// DockerRefusal records a request of Docker's API that was refused before it became a call, for example
// on a read-only socket. `request` is its method and path. ctx contains the caller.
func (l *Log) DockerRefusal(ctx context.Context, request string, err error) {
	e := &entry{procedure: "Docker", began: time.Now(), what: subject{name: request}}
	l.write(ctx, e, connect.CodePermissionDenied.String(), err.Error())
}

// begin returns the entry for a call, or nil if the call is not recorded.
func (l *Log) begin(ctx context.Context, procedure string) *entry {
	if !l.rules[procedure].GetWrite() {
		return nil
	}
	if e, ok := ctx.Value(entryKey{}).(*entry); ok {
		return e
	}
	return &entry{procedure: procedure, began: time.Now()}
}

// Interceptor records the calls that change something.
func (l *Log) Interceptor(next connect.ServerFunc) connect.ServerFunc {
	return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
		e := l.begin(ctx, spec.Procedure)
		if e == nil {
			return next(ctx, spec, stream)
		}
		recorded := &recordedStream{ServerStream: stream, entry: e}
		unary := spec.StreamType == connect.StreamTypeUnary
		if !unary {
			recorded.started = func() { l.write(ctx, e, "started", "") }
		}
		err := next(ctx, spec, recorded)
		if unary && !recorded.received {
			// The call was refused before its request was read. The record also contains what the
			// caller wanted to change.
			_ = recorded.Receive(newRequest(spec))
			recorded.unreadable = false // the record keeps the reason of the refusal
		}
		if unary && recorded.unreadable {
			l.write(ctx, e, connect.CodeInvalidArgument.String(), unreadable)
		} else {
			l.recordOutcome(ctx, e, err)
		}
		return err
	}
}

// newRequest returns an empty request of a procedure.
func newRequest(spec connect.Spec) proto.Message {
	input := spec.Schema.(protoreflect.MethodDescriptor).Input() //nolint:forcetypeassert // the generated code sets it
	if known, err := protoregistry.GlobalTypes.FindMessageByName(input.FullName()); err == nil {
		return known.New().Interface()
	}
	return dynamicpb.NewMessage(input)
}

// recordedStream is a stream that adds the data of its first request message and its first response
// message to the record of the call.
type recordedStream struct {
	connect.ServerStream
	entry             *entry
	received, replied bool
	unreadable        bool // the first request message could not be read
	// started writes a record while the call is still running. Some calls last for days, such as a
	// connection to a program or a port of a task. If the manager is killed during such a call, it
	// writes no record at the end. It is nil for unary calls.
	started func()
}

// Receive implements connect.ServerStream.
func (o *recordedStream) Receive(message any) error {
	err := o.ServerStream.Receive(message)
	if !o.received {
		o.received, o.unreadable = true, err != nil
		if err == nil {
			o.entry.asked(message)
		}
	}
	return err
}

// Send implements connect.ServerStream.
func (o *recordedStream) Send(message any) error {
	if !o.replied {
		o.replied = true
		o.entry.answered(message)
		switch m := message.(type) {
		case interface {
			GetOutput() *warrenv1.ProgramOutput
		}:
			if m.GetOutput().GetStarted() != nil && o.started != nil {
				o.started()
			}
		case *warrenv1.ForwardPortResponse:
			o.started()
		}
	}
	return o.ServerStream.Send(message)
}

func (e *entry) asked(message any) {
	if m, ok := message.(proto.Message); ok {
		// A request with too many entries is refused. Its reach can cost the square of its size.
		if e.what = subjectOf(m); inputlimit.FindExcess(m) == nil {
			e.reach = reachOf(m)
		}
		e.deploy, _ = m.(*warrenv1.DeployStackRequest)
	}
}

func (e *entry) answered(message any) {
	if m, ok := message.(proto.Message); ok {
		e.result = resultOf(m)
		if e.reach == (reach{}) {
			e.reach = reachOf(m)
		}
		if res, is := m.(*warrenv1.DeployStackResponse); is && len(res.GetFolders()) > 0 {
			e.reach = reachOf(withFolders(e.deploy, res.GetFolders()))
		}
	}
}

// recordOutcome writes the record of a call, with the call's outcome.
func (l *Log) recordOutcome(ctx context.Context, e *entry, err error) {
	if err == nil {
		l.write(ctx, e, "ok", "")
		return
	}
	text := err.Error()
	if told := new(connect.Error); errors.As(err, &told) {
		text = told.Message()
	}
	l.write(ctx, e, connect.CodeOf(err).String(), text)
}

func (l *Log) write(ctx context.Context, e *entry, outcome, failure string) {
	e.written = true
	who := caller.From(ctx)
	var unwritten int
	if outcome != "ok" && outcome != "started" && (!trusted(who.Role) || who.Task != "") {
		var room bool
		if room, unwritten = l.refusals.allow(time.Now()); !room {
			return
		}
	}
	line := attributes{}
	line.addText("rpc", shortName(e.procedure))
	line.addText("outcome", outcome)
	line.addText("role", roleName(who.Role))
	line.addText("name", who.Name)
	if who.Local {
		line = append(line, slog.Bool("local", true))
	}
	line.addText("subject", who.Subject)
	line.addText("task", who.Task)
	line.addText("task_service", who.TaskService)
	line.addText("addr", who.Addr)
	line.addText("via", who.Via)
	line.addText("object", e.what.name)
	line.addText("with", e.what.with)
	limit := maxText
	if trusted(who.Role) { // others must not be able to fill the log
		limit = maxCommand
	}
	line.addLong("command", e.what.command, limit)
	line.addLong("host", e.reach.host, limit)
	line.addLong("secrets", e.reach.secrets, limit)
	line.addLong("docker_socket", e.reach.docker, limit)
	line.addLong("log_receivers", e.reach.logs, limit)
	line.addText("image", e.what.image)
	line.addText("digest", cmp.Or(e.what.digest, e.result.digest))
	line.addText("user", e.what.user)
	line.addText("path", e.what.path)
	line.addText("port", e.what.port)
	line.addText("copy", e.what.copy)
	line.addText("id", e.result.id)
	if e.result.version != 0 {
		line = append(line, slog.Uint64("version", e.result.version))
	}
	line.addText("error", failure)
	line.addText("duration", time.Since(e.began).Round(time.Microsecond).String())
	if unwritten > 0 {
		line = append(line, slog.Int("unwritten", unwritten))
	}
	if l.Recorded != nil {
		fields := make(map[string]string, len(line))
		for _, a := range line {
			fields[a.Key] = a.Value.String()
		}
		l.Recorded(who, fields)
	}
	// The methods of slog.Logger would also look up the caller's line of code, which is always this one.
	record := slog.NewRecord(time.Now(), slog.LevelInfo, "write", 0)
	record.AddAttrs(line...)
	for _, to := range l.to {
		if to.Enabled(ctx, slog.LevelInfo) {
			_ = to.Handler().Handle(ctx, record.Clone()) // as slog.Logger does
		}
	}
}

// attributes are the fields of a record.
type attributes []slog.Attr

// addText adds a text field to the record, unless the value is empty.
func (a *attributes) addText(key, value string) { a.addLong(key, value, maxText) }

// addLong is addText with another limit.
func (a *attributes) addLong(key, value string, limit int) {
	if value != "" {
		*a = append(*a, slog.String(key, texts.Shorten(value, limit)))
	}
}

// trusted reports whether the audit log records every refused call of this role. For all other
// roles, and for tasks, the log limits the number of recorded refusals, so that they cannot fill the log.
func trusted(r warrenv1.Role) bool {
	return pki.IsUser(r) || r == warrenv1.Role_ROLE_MANAGER
}

func roleName(r warrenv1.Role) string {
	if name := pki.RoleName(r); name != "" {
		return name
	}
	return "anonymous"
}

// shortName returns ServiceService/CreateService for /warren.v1.ServiceService/CreateService.
func shortName(procedure string) string {
	return strings.TrimPrefix(procedure, "/warren.v1.")
}
