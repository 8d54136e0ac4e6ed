// Hello is the program in the image that the demo, the tests and the benchmarks run as a service.
// These commands are servers:
//
//	hello [serve]          serve HTTP on $PORT (8080) with $NETWORK (tcp), and HTTP/2 without encryption; answers contain
//	                       the host name, $VERSION and the client's address; /healthz reports
//	                       whether the program is healthy. Logs each request, except for /quiet,
//	                       /echo and /healthz. After SIGTERM, it continues until its answers have
//	                       told all clients that their connections close. Other answers:
//	                         /request            the request as the server has received it, as JSON
//	                         /slow?for=D         the usual answer, after the duration D
//	                         /flaky              the status 500 for one of $FAIL_EVERY requests; not logged
//	                         /events?n=N&every=D N server-sent events
//	                         /echo               a WebSocket that returns each message
//	hello listen-late D    do nothing for the duration D, then serve
//	hello after-peer PORT HOST:PORT
//	                       listen on this port, wait until the peer accepts a connection, then serve
//	hello shop HOST:PORT   serve HTTP on $PORT (8080); POST /orders stores the field "item" in the
//	                       PostgreSQL server at this address, and answers with all stored items
//	hello ledger DB ETCD...
//	                       serve HTTP on port 8080, for the drill. POST /db/N stores a number in the
//	                       PostgreSQL server at the address DB, and GET /db lists the numbers; /etcd
//	                       does the same with the members of etcd; /ping/ needs neither
//	hello migrate DB       prepare the database for the ledger with this $VERSION, and end
//	hello udp PORT         answer UDP packets with the same text as serve
//	hello grpc PORT        answer the gRPC health checking protocol
//	hello sink PORT        receive the bytes of "hello send"
//	hello spans PORT       receive spans as OTLP sends them by POST; answer GET / with all traces,
//	                       as trees, and GET /TRACE with one trace
//	hello fluentd PORT [D] receive messages in Fluentd's forward protocol, and print each of them after
//	                       its tag; wait for the duration D before each chunk of messages
//	hello names HOST:PORT NAME=ADDRESS...
//	                       on this address, answer DNS queries for the addresses of these names
//
// These commands are clients, which use the container's resolver:
//
//	hello get URL [N]      send N requests, each on a connection of its own, and print the answers
//	hello get-each URL     send one request to each address of the name in the URL, and check that
//	                       the server sees this client's own address
//	hello dns NAME [TYPE]  print the records of a name, in order: A, AAAA, SRV, or PTR of an address
//	hello udp-get HOST:PORT [N]
//	                       send N packets, each from a port of its own, and print the answers
//	hello udp-sizes HOST:PORT BYTES...
//	                       send one packet of each size, and expect an answer of the same size
//	hello udp-talk HOST:PORT D
//	                       send packets from one port for the duration D, every 10 ms; print who
//	                       answered and the longest time without an answer
//	hello send HOST:PORT BYTES
//	                       send this number of bytes to a sink, check that they arrived unchanged,
//	                       and print the rate
//	hello load URL --for D --connections N --keepalive=true|false --http2 --pause D
//	               --resolve ADDRESS --ca FILE --balancer --post BYTES
//	                       send requests without a pause, or with a pause after each answer; print
//	                       the rate, the failures and who answered. If the URL is that of a
//	                       WebSocket (wss://web/echo), send messages on open WebSockets, and check
//	                       that each of them returns. --resolve connects to this address instead of
//	                       the host in the URL, and --ca trusts the certificates in this file.
//	                       --balancer acts as a load balancer that ends TLS: each connection names
//	                       another client in X-Forwarded-For. --post sends a body. The path
//	                       /transfer?size=BYTES receives it, and has an answer of this size
//
// A client ends with status 1 if anything failed. These commands cause problems:
//
//	hello exit N           end with status N
//	hello crash D          run for the duration D, then end with status 1
//	hello oom              allocate memory until the kernel kills the program
//	hello ignore-term      run, and do not end on SIGTERM
//
// All programs in one container are healthy or unhealthy together:
//
//	hello ail WORDS...     make them unhealthy, with these words as the reason
//	hello recover          make them healthy again
//	hello healthy          end with status 0 if they are healthy; else print the reason and end with
//	                       status 1
//
// These commands print information:
//
//	hello log [N] [EVERY]  print N numbered lines, alternately on stdout and stderr, then do
//	                       nothing; without N, or with -1, print lines without limit
//	hello write MB D       for the duration D, write this many MB (10^6 bytes) per second to stdout,
//	                       as numbered lines of 100 bytes, then do nothing
//	hello sleep [D]        run for the duration D, or until a signal stops it
//	hello work [D]         print the number of this task in its job, run for the duration D, and end
//	                       with status 0, or with 1 if a signal stops it
//	hello env [DIR...]     print the program's environment (arguments, variables, names, user,
//	                       limits; the content of each DIR, and whether it is writable), then do
//	                       nothing
//
// SIGTERM and SIGINT end every command except serve and ignore-term at once. The status is then 0,
// or 1 for work, and for a client if anything failed.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

func main() {
	log.SetFlags(log.LstdFlags | log.Lmicroseconds)
	log.SetPrefix("hello: ")
	err := run(os.Args[1:])
	if err == nil {
		return
	}
	log.Print(err)
	status, asked := errors.AsType[statusError](err)
	if !asked {
		status = 1
	}
	os.Exit(int(status))
}

// statusError makes the program end with this status.
type statusError int

func (s statusError) Error() string { return fmt.Sprintf("ending with status %d on purpose", int(s)) }

func run(args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	name := "serve"
	if len(args) > 0 {
		name, args = args[0], args[1:]
	}
	command, known := commands[name]
	if !known {
		return fmt.Errorf("unknown command %q", name)
	}
	return command(ctx, os.Stdout, args)
}

// commands contains the program's commands by name. They print their results to w. They use the log
// only for messages about themselves.
var commands = map[string]func(ctx context.Context, w io.Writer, args []string) error{
	"serve":       serve,
	"listen-late": listenLate,
	"after-peer":  serveAfterPeer,
	"shop":        shop,
	"ledger":      ledger,
	"migrate":     migrate,
	"udp":         echoPackets,
	"grpc":        serveGRPC,
	"sink":        sink,
	"spans":       takeSpans,
	"fluentd":     takeForwarded,
	"names":       serveNames,
	"get":         get,
	"get-each":    getEach,
	"dns":         lookUp,
	"udp-get":     getPackets,
	"udp-sizes":   sendSizes,
	"udp-talk":    talk,
	"send":        send,
	"load":        load,
	"exit":        exit,
	"crash":       crash,
	"oom":         takeMemory,
	"ignore-term": ignoreTerm,
	"ail":         fallIll,
	"recover":     recoverHealth,
	"healthy":     checkHealth,
	"log":         logLines,
	"write":       writeLines,
	"sleep":       sleep,
	"work":        work,
	"env":         describe,
}

// required returns an error if the command line has too few arguments. The error contains the name
// of the first missing argument.
func required(args []string, names ...string) error {
	if len(args) < len(names) {
		return fmt.Errorf("%s is missing", names[len(args)])
	}
	return nil
}

// optional parses the argument with this index. If there is no such argument, it returns the
// default in the parameter `otherwise`.
func optional[T any](args []string, index int, otherwise T, parse func(string) (T, error)) (T, error) {
	if index >= len(args) {
		return otherwise, nil
	}
	return parse(args[index])
}

// wait waits for the duration d, or until ctx ends. It reports whether it has waited for the whole
// duration.
func wait(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

func sleep(ctx context.Context, _ io.Writer, args []string) error {
	const forever = time.Duration(1<<63 - 1)
	length, err := optional(args, 0, forever, time.ParseDuration)
	if err != nil {
		return err
	}
	wait(ctx, length)
	return nil
}

// logLines prints numbered lines, and then waits until ctx ends. Without an interval, it prints all
// lines at once.
func logLines(ctx context.Context, _ io.Writer, args []string) error {
	lines, err := optional(args, 0, -1, strconv.Atoi)
	if err != nil {
		return err
	}
	every, err := optional(args, 1, 0, time.ParseDuration)
	if err != nil {
		return err
	}
	streams := []*os.File{os.Stdout, os.Stderr}
	for i := 1; (lines < 0 || i <= lines) && ctx.Err() == nil; i++ {
		if _, err := fmt.Fprintf(streams[(i+1)%2], "line %d\n", i); err != nil {
			return err
		}
		wait(ctx, every)
	}
	<-ctx.Done()
	return nil
}
