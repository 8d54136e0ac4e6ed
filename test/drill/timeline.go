//go:build linux

package main

import (
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

// A moment is the time since the start of the drill.
type moment = time.Duration

// never is the end of something that has not ended.
const never moment = 1 << 62

// span is the time from one moment to another.
type span struct{ from, to moment }

func (s span) contains(m moment) bool { return s.from <= m && m <= s.to }
func (s span) overlaps(o span) bool   { return s.from <= o.to && o.from <= s.to }

// timeline contains all that was done and seen in a drill.
type timeline struct {
	requests     []request
	faults       []fault
	commands     []command
	changes      []change
	views        []view
	alerts       []alert
	trials       []trial
	expectations []expectation
	// recoveries contains, for each round, the moment at which everything worked again.
	recoveries []moment
	// overloads contains the spans in which the host gave the machines too little processor time.
	overloads []span
	// abandoned contains the spans from a backup of the database to the loss of its machine. A restore
	// of this backup gives up the writes of this time.
	abandoned []span
	rewinds   []rewind
	// stored contains the numbers that were read back at the end, by the service that stores them.
	stored map[string]map[int]bool
	// The resources in use before the first round, and after the last one.
	before, after resources
}

// recovery returns when everything worked again after something that happened at the moment m.
func (t *timeline) recovery(m moment) moment {
	if i, _ := slices.BinarySearch(t.recoveries, m); i < len(t.recoveries) {
		return t.recoveries[i]
	}
	return never
}

// rewind is a restore of the whole stack. It may lose the writes of its span, which reaches from the
// moment of the backup until the tasks had stopped. It must lose those that began after the backup's end.
type rewind struct {
	span
	backupEnded moment
}

// request is one request of a client.
type request struct {
	span
	store   string // the service in which the request writes its number, or ""
	number  int
	release int    // of the API that has answered, or 0
	failed  string // the service that has failed, or "" if the request has succeeded
	problem string
}

// fault is something that happened to a machine without a command of Warren. Its span ends with the
// repair.
type fault struct {
	span
	name, machine string
	// harmless means that requests must not fail because of this fault.
	harmless bool
	// cause matches the reason that Warren must give for the node. It is nil if the node works.
	cause *regexp.Regexp
	// breaksManager means that the machine's manager must be shown with a problem.
	breaksManager bool
}

// command is one run of warrenctl that changes something.
type command struct {
	span
	text   string
	exit   int
	output []line
	intent
}

type line struct {
	at   moment
	text string
}

// intent is what an action knows about its command.
type intent struct {
	// wrong means that the command must fail, because its input is bad.
	wrong bool
	// works means that requests must succeed after exit code 0.
	works bool
	// release, if it is not 0, is the release of the API that must then answer.
	release int
	// interrupts is a service whose requests may fail after the command has printed a line that
	// matches `notice`. If notice is nil, the user has asked for the interruption, as with --stop.
	interrupts string
	notice     *regexp.Regexp
	// cause matches the reason that Warren must give for this service.
	cause *regexp.Regexp
}

// stops reports whether the command may interrupt a service.
func (i intent) stops(service string) bool {
	return i.interrupts == service || i.interrupts == wholeStack
}

// announced returns when the command has said that it interrupts a service.
func (c command) announced() moment {
	if c.notice == nil {
		return c.from
	}
	for _, l := range c.output {
		if c.notice.MatchString(l.text) {
			return l.at
		}
	}
	return never
}

// object names a service, a node or a manager.
type object struct{ kind, name string }

func (o object) String() string { return o.kind + " " + o.name }

func service(name string) object { return object{"service", name} }

// view contains the conditions that Warren's lists have shown during a span.
type view struct {
	span
	conditions map[object]condition // nil if a list has failed
	problem    string
}

type condition struct{ State, Reason, Remedy string }

// The states that the checks distinguish, in the words of the JSON output.
const (
	statePrefix = "CONDITION_STATE_"
	working     = statePrefix + "WORKING"
	completed   = statePrefix + "COMPLETED"
	degraded    = statePrefix + "DEGRADED"
	down        = statePrefix + "DOWN"
)

func (c condition) fine() bool   { return c.State == working || c.State == completed }
func (c condition) broken() bool { return c.State == degraded || c.State == down }

func (c condition) String() string {
	state := strings.ToLower(strings.TrimPrefix(c.State, statePrefix))
	return strings.TrimSuffix(state+": "+c.Reason, ": ")
}

// alert is one entry of a message to the webhook.
type alert struct {
	at                                                  moment
	Key, Status, Object, Name, Problem, Remedy, Command string
	// text is the whole entry, as JSON.
	text string
}

// trial is the result of trying a command that Warren has recommended.
type trial struct {
	span    // from the recommendation to the end of the trial
	remedy  string
	exit    int
	problem string
}

// expectation is a fact that an action or the drill has verified itself.
type expectation struct {
	at      moment
	what    string
	problem string // "" if the expectation was met
}

// recorder guards the timeline of a running drill.
type recorder struct {
	start    time.Time
	mu       sync.Mutex
	timeline timeline
}

func (r *recorder) now() moment { return time.Since(r.start) }

// with calls f, which may read and change the timeline.
func (r *recorder) with(f func(*timeline)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f(&r.timeline)
}

// ask returns the result of a function that reads the timeline.
func ask[T any](r *recorder, f func(*timeline) T) (result T) {
	r.with(func(t *timeline) { result = f(t) })
	return result
}

// expect records an expectation, which was met if err is nil.
func (r *recorder) expect(what string, err error) {
	e := expectation{at: r.now(), what: what}
	if err != nil {
		e.problem = err.Error()
	}
	r.with(func(t *timeline) { t.expectations = append(t.expectations, e) })
}
