package lookcmd

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output/logtail"
	"github.com/cuemby/warren/internal/model/logfilter"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// LogFlags contains the flags of commands that show output.
type LogFlags struct {
	Follow     bool     `short:"f" help:"Keep printing new log lines. Stops at Ctrl-C, or when the task, job or service ends."`
	Tail       string   `short:"n" default:"all" help:"Show only the last N lines of each task, or all." placeholder:"N"`
	Since      string   `help:"Show logs since this time, such as 10m (10 minutes ago). Also accepts 2026-11-23T10:00:00Z or a Unix time." placeholder:"WHEN"`
	Until      string   `help:"Show logs before this time, written as for --since." placeholder:"WHEN"`
	Grep       []string `short:"g" sep:"none" help:"Show only lines that match this regular expression. Start it with (?i) to ignore case. With several --grep flags, one match is enough." placeholder:"PATTERN"`
	Level      logLevel `enum:"debug,info,warning,error" default:"debug" help:"Show only lines of this level and higher ones: debug, info, warning or error." placeholder:"LEVEL"`
	Timestamps bool     `short:"t" help:"Show the time of each line."`
	Output     string   `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json (one object for each line) or yaml (one document for each line)." placeholder:"FORM"`
}

// logLevel is the value of --level.
type logLevel string

// UnmarshalText also accepts the names as logs write them, such as WARN.
func (l *logLevel) UnmarshalText(text []byte) error {
	if *l = logLevel(strings.ToLower(string(text))); *l == "warn" {
		*l = "warning"
	}
	return nil
}

// Selection returns the selection of lines that the flags describe.
func (f *LogFlags) Selection(now time.Time) (*warrenv1.LogSelection, error) {
	level := warrenv1.LogLevel(warrenv1.LogLevel_value["LOG_LEVEL_"+strings.ToUpper(string(f.Level))])
	sel := &warrenv1.LogSelection{Follow: f.Follow, Grep: strings.Join(f.Grep, ""), Level: level}
	if len(f.Grep) > 1 {
		sel.Grep = "(?:" + strings.Join(f.Grep, ")|(?:") + ")"
	}
	for _, pattern := range slices.Concat(f.Grep, []string{sel.GetGrep()}) {
		if _, err := logfilter.New(&warrenv1.LogSelection{Grep: pattern}); err != nil {
			return nil, failure.Usagef("--grep: %w", err)
		}
	}
	if f.Tail != "all" {
		n, err := parseUint32(f.Tail)
		if err != nil {
			return nil, failure.Usagef("--tail %q: use a number or all", f.Tail)
		}
		sel.Tail = &n
	}
	var err error
	if sel.Since, err = moment("--since", f.Since, now); err != nil {
		return nil, err
	}
	sel.Until, err = moment("--until", f.Until, now)
	return sel, err
}

// moment parses a point in time: a duration before now, a date and time, or a Unix time in seconds.
// For an empty text it returns nil.
func moment(flag, text string, now time.Time) (*timestamppb.Timestamp, error) {
	if text == "" {
		return nil, nil
	}
	if ago, err := times.ParseDuration(text); err == nil {
		return timestamppb.New(now.Add(-ago)), nil
	}
	if t, ok := unixTime(text); ok {
		return timestamppb.New(t), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02 15:04:05", "2006-01-02T15:04", "2006-01-02 15:04", time.DateOnly} {
		if t, err := time.ParseInLocation(layout, text, now.Location()); err == nil {
			return timestamppb.New(t), nil
		}
	}
	if t, _, err := times.ParsePast(text, now); err == nil { // the forms of `history`, such as 03:00
		return timestamppb.New(t), nil
	}
	return nil, failure.Usagef("%s %q: use a duration such as 10m or a time such as 2026-11-23T10:00:00Z", flag, text)
}

// unixTime parses a Unix time in seconds, with up to nine decimals, as `date +%s.%N` prints it. It
// does not accept times before 2001: a short number is a duration without its unit.
func unixTime(text string) (time.Time, bool) {
	whole, fraction, _ := strings.Cut(text, ".")
	seconds, err := strconv.ParseInt(whole, 10, 64)
	if err != nil || len(fraction) > 9 || seconds < 1e9 || seconds > maxUnixTime {
		return time.Time{}, false
	}
	nanos, err := strconv.ParseUint((fraction + "000000000")[:9], 10, 32)
	return time.Unix(seconds, int64(nanos)), err == nil //nolint:gosec // at most nine digits
}

// maxUnixTime is the last second of the year 9999. A larger number is probably in milliseconds.
const maxUnixTime = 253402300799

// serviceLogFlags contains the flags of `service logs` and `logs`.
type serviceLogFlags struct {
	LogFlags
	NoTaskNames bool `aliases:"no-task-ids,raw" help:"Leave out the names of the tasks."`
	Access      bool `help:"Show the access log of the service's routes. Each web request is one JSON object."`
	Combined    bool `help:"With --access: use the log format of Apache and nginx, not JSON."`
}

// Logs is the command `logs`.
type Logs struct {
	serviceLogFlags
	Name string `arg:"" complete:"target" help:"Service, job, or one of their tasks (web.1)."`
}

// Help returns the text below the usage line.
func (Logs) Help() string {
	return "The same as `warrenctl service logs`, also for jobs and tasks.\n\nExample:\n\n    warrenctl logs -f --tail 20 web"
}

// Run runs the command.
func (c *Logs) Run(ctx context.Context, s *command.Session) error { return c.show(ctx, s, c.Name) }

// ServiceLogs is the command `service logs`.
type ServiceLogs struct {
	serviceLogFlags
	Service string `arg:"" complete:"service" help:"Service, or one of its tasks (web.1)."`
}

// Help returns the text below the usage line.
func (ServiceLogs) Help() string {
	return "The tasks' standard output is printed to standard output, their standard error to standard error. --tail applies to each " +
		"task, including ended tasks. With three tasks, --tail 20 shows up to 60 lines. With -o json everything is printed to " +
		"standard output, each line as {\"time\", \"service\", \"task\", \"taskId\", \"node\", \"stream\", \"line\"}." + `

Examples:

    warrenctl service logs -f --tail 20 web
    warrenctl service logs -o json --since 10m web
    warrenctl service logs --access -f web`
}

// Run runs the command.
func (c *ServiceLogs) Run(ctx context.Context, s *command.Session) error {
	return c.show(ctx, s, c.Service)
}

// show prints the output or the access log of what `ref` names.
func (f *serviceLogFlags) show(ctx context.Context, s *command.Session, ref string) error {
	if f.Combined && !f.Access {
		return failure.Usagef("--combined needs --access")
	}
	if f.Access {
		if strings.Contains(ref, ".") {
			return failure.Usagef("--access shows the requests to a service, not to a single task: name the service")
		}
		return f.Stream(ctx, s, &warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Service{Service: ref}, Access: true}, logtail.Look{Combined: f.Combined})
	}
	return f.OfService(ctx, s, ref, !f.NoTaskNames)
}

// OfService prints the output of a service, or of one task, which may also be named by its id.
func (f *LogFlags) OfService(ctx context.Context, s *command.Session, ref string, names bool) error {
	// The name of a service never contains a dot. The name of a task always does.
	ofTask := func() error {
		return f.Stream(ctx, s, &warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Task{Task: ref}}, logtail.Look{Names: names})
	}
	if strings.Contains(ref, ".") {
		return ofTask()
	}
	err := f.Stream(ctx, s, &warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Service{Service: ref}}, logtail.Look{Names: names})
	if connect.CodeOf(err) == connect.CodeNotFound {
		if taskErr := ofTask(); connect.CodeOf(taskErr) != connect.CodeNotFound {
			return taskErr
		}
	}
	return err
}

// TaskLogs is the command `task logs`.
type TaskLogs struct {
	LogFlags
	Task string `arg:"" complete:"task" help:"Task name such as web.1, id or the first characters of an id."`
}

// Run runs the command.
func (c *TaskLogs) Run(ctx context.Context, s *command.Session) error {
	return c.Stream(ctx, s, &warrenv1.StreamLogsRequest{Target: &warrenv1.StreamLogsRequest_Task{Task: c.Task}}, logtail.Look{})
}

// Stream prints the output that req selects. The flags complete the format in `look`.
func (f *LogFlags) Stream(ctx context.Context, s *command.Session, req *warrenv1.StreamLogsRequest, look logtail.Look) error {
	selection, err := f.Selection(s.Now())
	if err != nil {
		return err
	}
	req.Selection = selection
	look.Times = f.Timestamps
	if f.Output != "text" {
		look.Form = f.Output
	}
	return logtail.Run(ctx, s.Client, s.Streams, req, look)
}

func parseUint32(s string) (uint32, error) {
	n, err := strconv.ParseUint(s, 10, 32)
	return uint32(n), err
}
