package main

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"
)

// load sends requests to a server without a pause, on several connections in parallel, and prints
// the results. If the URL is that of a WebSocket, the requests are messages.
func load(ctx context.Context, w io.Writer, args []string) error {
	if err := required(args, "the URL"); err != nil {
		return err
	}
	flags := flag.NewFlagSet("load", flag.ContinueOnError)
	length := flags.Duration("for", 10*time.Second, "how long to ask")
	side := flags.Int("connections", 8, "how many ask side by side")
	keep := flags.Bool("keepalive", true, "ask again on the same connection")
	resolve := flags.String("resolve", "", "address to connect to, instead of the host in the URL")
	ca := flags.String("ca", "", "file with the certificates of trusted CAs")
	http2 := flags.Bool("http2", false, "use HTTP/2")
	pause := flags.Duration("pause", 0, "pause after each answer")
	balancer := flags.Bool("balancer", false, "name another client on each connection")
	post := flags.Int("post", 0, "send POST requests with this number of bytes")
	if err := flags.Parse(args[1:]); err != nil {
		return err
	}
	to, err := newTarget(args[0], *resolve, *ca)
	if err != nil {
		return err
	}
	method := http.MethodGet
	if *post > 0 {
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, args[0], bytes.NewReader(make([]byte, *post)))
	if err != nil {
		return err
	}
	request.Close = !*keep

	started := time.Now()
	asking, cancel := context.WithTimeout(ctx, *length)
	defer cancel()
	askers := make([]asker, *side)
	var group sync.WaitGroup
	for i := range askers {
		a := &askers[i]
		*a = asker{pause: *pause, answers: tally{}, failures: tally{}}
		request := request.Clone(ctx)
		if *balancer {
			request.Header.Set("X-Forwarded-For", fmt.Sprintf("192.0.2.%d", i+1))
			request.Header.Set("X-Forwarded-Proto", "https")
		}
		switch {
		case to.url.Scheme == "ws" || to.url.Scheme == "wss":
			if a.client, err = newSocketClient(to); err != nil {
				return err
			}
		case *http2:
			a.client = newHTTP2Client(to, request)
		default:
			a.client = &plainClient{dialer: dialer{target: to}, request: request}
		}
	}
	for i := range askers {
		group.Go(func() { askers[i].askUntil(asking) })
	}
	group.Wait()

	sum := asker{answers: tally{}, failures: tally{}}
	for i := range askers {
		sum.add(&askers[i])
	}
	requests, failed := sum.answers.total()+sum.failures.total(), sum.failures.total()
	fmt.Fprintf(w, "requests=%d failed=%d rate=%.0f/s connections=%d p99=%dus slowest=%dms tasks=%d\n", requests, failed,
		float64(requests)/time.Since(started).Seconds(), sum.dialled, sum.times.percentile(99).Microseconds(), sum.slowest.Milliseconds(), len(sum.answers))
	fmt.Fprintf(w, "the slowest was asked at %s\n", sum.slowestAsked.Format(clock))
	sum.answers.print(w)
	sum.failures.print(w)
	for _, f := range sum.first() {
		fmt.Fprintln(w, f)
	}
	switch {
	case failed > 0:
		first := sum.first()[0].ended
		return fmt.Errorf("%d of %d requests failed, the first after %dms, the last %dms later", failed, requests,
			first.Sub(started).Milliseconds(), sum.lastFailure.Sub(first).Milliseconds())
	case requests == 0:
		return errors.New("no request was sent")
	}
	return nil
}

// asker sends requests one after the other, and counts the answers.
type asker struct {
	client client
	pause  time.Duration

	answers, failures tally // by host name, by error
	dialled           int
	times             durations
	slowest           time.Duration
	slowestAsked      time.Time

	firstFailures []failure // at most tellAtMost, in order
	lastFailure   time.Time
}

// clock is the format in which load prints times. The logs of the daemons contain times in a
// similar format, so both can be compared.
const clock = "15:04:05.000000"

// tellAtMost is how many failures load prints one by one. It prints the first failures, because
// these show most about the cause.
const tellAtMost = 10

// failure is a request that failed.
type failure struct {
	asked, ended time.Time
	from         string // local address, identifies the connection in the kernel; empty without one
	err          error
}

func (f failure) String() string {
	from := ""
	if f.from != "" {
		from = " from " + f.from
	}
	return fmt.Sprintf("failed at %s, asked at %s%s: %v%s", f.ended.Format(clock), f.asked.Format(clock), from, f.err, number(f.err))
}

// number returns the kernel's error number, in brackets, if err is an error of the kernel.
// Otherwise it returns "".
func number(err error) string {
	if no, ok := errors.AsType[syscall.Errno](err); ok {
		return fmt.Sprintf(" (errno %d)", int(no))
	}
	return ""
}

// first returns the earliest failures, at most tellAtMost, sorted by time.
func (a *asker) first() []failure {
	slices.SortFunc(a.firstFailures, func(f, g failure) int { return f.ended.Compare(g.ended) })
	return a.firstFailures[:min(len(a.firstFailures), tellAtMost)]
}

func (a *asker) add(more *asker) {
	a.answers.add(more.answers)
	a.failures.add(more.failures)
	a.dialled += more.dialled
	a.times.add(&more.times)
	a.took(more.slowest, more.slowestAsked)
	a.firstFailures = append(a.firstFailures, more.firstFailures...)
	if more.lastFailure.After(a.lastFailure) {
		a.lastFailure = more.lastFailure
	}
}

// askUntil sends at least one request, and continues until ctx ends. If a request is still unanswered
// then, askUntil waits for its answer.
func (a *asker) askUntil(ctx context.Context) {
	// The pause after a failure limits the number of requests to a server that refuses all of them.
	const afterFailure = 10 * time.Millisecond
	lasting := context.WithoutCancel(ctx)
	for asked := false; !asked || ctx.Err() == nil; asked = true {
		started := time.Now()
		who, err := a.ask(lasting)
		took := time.Since(started)
		a.times.note(took)
		a.took(took, started)
		if err == nil {
			a.answers[who]++
			if a.pause > 0 {
				wait(ctx, a.pause)
			}
			continue
		}
		_, from := a.client.connections()
		a.failed(failure{asked: started, ended: time.Now(), from: from, err: err})
		wait(ctx, max(a.pause, afterFailure))
	}
	a.client.hangUp()
	a.dialled, _ = a.client.connections()
}

func (a *asker) ask(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, answerAtMost)
	defer cancel()
	return a.client.ask(ctx)
}

func (a *asker) took(how time.Duration, asked time.Time) {
	if how > a.slowest {
		a.slowest, a.slowestAsked = how, asked
	}
}

func (a *asker) failed(f failure) {
	a.client.hangUp()
	a.failures[why(f.err)]++
	if len(a.firstFailures) < tellAtMost {
		a.firstFailures = append(a.firstFailures, f)
	}
	a.lastFailure = f.ended
}

// why returns the text of an error without the ports of the connection. The ports differ for each
// connection, so errors with the same cause could not be counted together.
func why(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Op + ": " + op.Err.Error()
	}
	return err.Error()
}
