package client_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/rpc/rpctest"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/simcluster"
)

// The tests share one cluster, in which ann is an administrator.
var (
	shared *simcluster.Cluster
	ann    *pki.Credentials
)

func TestMain(m *testing.M) {
	code, err := runTests(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runTests(m *testing.M) (code int, err error) {
	if shared, err = simcluster.New(); err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, shared.Close()) }()
	ctx := context.Background()
	if err := shared.Init(ctx); err != nil {
		return 0, err
	}
	if ann, err = shared.NewUser(ctx, "ann", warrenv1.Role_ROLE_ADMIN); err != nil {
		return 0, err
	}
	return m.Run(), nil
}

// cluster is the shared cluster, as one test sees it. Each test has its own addresses for the
// cluster. To clients, each address looks like a different manager.
type cluster struct {
	t       *testing.T
	proxies []*simcluster.Proxy
}

func newCluster(t *testing.T, managers int) *cluster {
	t.Helper()
	c := &cluster{t: t}
	for range managers {
		c.open("")
	}
	return c
}

func (c *cluster) open(addr string) {
	c.t.Helper()
	p, err := shared.Open(addr)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(p.Close)
	c.proxies = append(c.proxies, p)
}

// client returns a client that knows all managers. Its list of managers starts with the given
// addresses.
func (c *cluster) client(before ...string) *client.Client {
	c.t.Helper()
	return c.clientWith(nil, before...)
}

func (c *cluster) clientWith(onStale func(time.Time), before ...string) *client.Client {
	c.t.Helper()
	addrs := slices.Clone(before)
	for _, p := range c.proxies {
		addrs = append(addrs, p.Addr)
	}
	made, err := client.New(client.Options{Addrs: addrs, Credentials: ann, OnStale: onStale})
	if err != nil {
		c.t.Fatal(err)
	}
	return made
}

func list(ctx context.Context, c *client.Client) error {
	_, err := c.ListServices(ctx)
	return err
}

// services counts the services that tests create, to give each a unique name.
var services atomic.Int64

func create(ctx context.Context, c *client.Client) error {
	name := fmt.Sprint("service-", services.Add(1))
	_, err := c.Services.CreateService(ctx, simcluster.NewService(name, "nginx", 1))
	return err
}

// refuse returns a handler that refuses every call. Its answer has the headers with which managers
// report that a call was not executed.
func refuse(words string, header ...string) func(w http.ResponseWriter, r *http.Request) bool {
	errs := connecthttp.NewErrorWriter()
	return func(w http.ResponseWriter, r *http.Request) bool {
		w.Header().Set("Warren-Not-Executed", "true")
		for _, h := range header {
			w.Header().Set(h, time.Now().UTC().Format(time.RFC3339))
		}
		_ = errs.Write(w, r, connect.NewError(connect.CodeUnavailable, words))
		return true
	}
}

// calls returns how many calls each manager received, the highest number first.
func (c *cluster) calls() []int {
	var calls []int
	for _, p := range c.proxies {
		calls = append(calls, p.Calls())
	}
	slices.Sort(calls)
	slices.Reverse(calls)
	return calls
}

func TestClientKeepsUsingManagerThatAnswers(t *testing.T) {
	c := newCluster(t, 3)
	to := c.client()
	for range 5 {
		if err := list(t.Context(), to); err != nil {
			t.Fatal(err)
		}
	}
	if calls := c.calls(); !slices.Equal(calls, []int{5, 0, 0}) {
		t.Errorf("the managers got %v calls", calls)
	}
	for _, p := range c.proxies {
		if p.Calls() > 0 {
			p.Close()
		}
	}
	// The first call only reads. The client may not have noticed yet that its connection is broken, and
	// it does not repeat a write that it has sent.
	if err := list(t.Context(), to); err != nil {
		t.Fatal(err)
	}
	for range 4 {
		if err := create(t.Context(), to); err != nil {
			t.Fatal(err)
		}
	}
	if calls := c.calls(); !slices.Equal(calls, []int{5, 5, 0}) {
		t.Errorf("after the first manager was lost they got %v calls", calls)
	}
}

// This function returns the address of a server that does not even answer connection attempts, like
// a machine that is off. The server's queue for connections has one place, which is taken, and
// nobody accepts connections.
func off(t *testing.T) string {
	t.Helper()
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { unix.Close(fd) })
	if err := errors.Join(unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), unix.Listen(fd, 0)); err != nil {
		t.Fatal(err)
	}
	at, err := unix.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	addr := fmt.Sprint("127.0.0.1:", at.(*unix.SockaddrInet4).Port)
	taken, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { taken.Close() })
	return addr
}

// quickly is shorter than the 10 s for which a client waits for a leader, and long enough for a busy
// machine.
const quickly = 8 * time.Second

func TestClientSkipsMachinesThatAreOff(t *testing.T) {
	c := newCluster(t, 1)
	to := c.client(off(t), off(t))
	began := time.Now()
	if err := list(t.Context(), to); err != nil {
		t.Fatal(err)
	}
	if took := time.Since(began); took >= 5*time.Second { // the timeout of one connection attempt
		t.Errorf("it took %v", took)
	}
}

func TestClientTriesNextManagerAfterRefusal(t *testing.T) {
	c := newCluster(t, 3)
	to := c.client()
	c.proxies[0].Intercept(refuse("this manager is not the leader"))
	c.proxies[1].Intercept(refuse("this manager is not the leader"))
	if err := create(t.Context(), to); err != nil {
		t.Fatal(err)
	}
	stream, err := rpctest.Read(to.Services.WatchService(t.Context(), &warrenv1.WatchServiceRequest{Ref: fmt.Sprint("service-", services.Load())}))
	if err != nil {
		t.Fatal(err)
	}
	defer stream.Close()
	if !stream.Receive() {
		t.Error(stream.Err())
	}
}

func TestClientWaitsForLeaderElection(t *testing.T) {
	for _, managers := range []int{1, 2} {
		c := newCluster(t, managers)
		to := c.client()
		var asked atomic.Int64
		for _, p := range c.proxies {
			no := refuse("an election is under way")
			p.Intercept(func(w http.ResponseWriter, r *http.Request) bool { return asked.Add(1) < 7 && no(w, r) })
		}
		if err := create(t.Context(), to); err != nil {
			t.Errorf("%d managers: %v", managers, err)
		}
	}
}

func TestClientErrorContainsEachManager(t *testing.T) {
	c := newCluster(t, 3)
	c.proxies[0].Intercept(refuse("nobody leads, seen from m1", "Warren-Leaderless-Since"))
	c.proxies[1].Intercept(refuse("nobody leads, seen from m2", "Warren-Leaderless-Since"))
	c.proxies[2].Close()
	to := c.client()
	began := time.Now()
	err := create(t.Context(), to)
	if connect.CodeOf(err) != connect.CodeUnavailable || client.NotReached(err) {
		t.Errorf("got %v", err)
	}
	for _, part := range []string{c.proxies[0].Addr + ": nobody leads, seen from m1", c.proxies[1].Addr + ": nobody leads, seen from m2", c.proxies[2].Addr, "connection refused"} {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("%q does not say %q", err, part)
		}
	}
	// The client does not wait for a leader: without a quorum, waiting does not help.
	if took := time.Since(began); took > quickly {
		t.Errorf("it took %v", took)
	}
}

func TestClientFailsQuicklyIfNoManagerReachable(t *testing.T) {
	c := newCluster(t, 2)
	for _, p := range c.proxies {
		p.Close()
	}
	began := time.Now()
	if err := list(t.Context(), c.client()); connect.CodeOf(err) != connect.CodeUnavailable || !client.NotReached(err) {
		t.Errorf("got %v", err)
	}
	if took := time.Since(began); took > quickly {
		t.Errorf("it took %v", took)
	}
}

// onDialFailure returns a context for a call. Whenever the call cannot connect, it runs `failed`.
func onDialFailure(ctx context.Context, failed func()) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{ConnectDone: func(_, _ string, err error) {
		if err != nil {
			failed()
		}
	}})
}

func TestClientWaitsForManagerRestart(t *testing.T) {
	c := newCluster(t, 0)
	c.open("127.0.0.2:0") // other servers use 127.0.0.1, so the port stays free during the restart
	to := c.client()
	if err := list(t.Context(), to); err != nil {
		t.Fatal(err)
	}
	c.proxies[0].Close()
	// The client does not repeat a write that it has sent. So it must notice first that its connection
	// is broken.
	noticing, cancel := context.WithCancel(t.Context())
	defer cancel()
	if err := list(onDialFailure(noticing, cancel), to); err == nil {
		t.Fatal("got an answer from a manager that has ended")
	}
	done, refused := make(chan error, 1), make(chan struct{}, 100)
	go func() { done <- create(onDialFailure(t.Context(), func() { refused <- struct{}{} }), to) }()
	for range 3 {
		select {
		case err := <-done:
			t.Fatalf("it ended with %v", err)
		case <-refused:
		}
	}
	c.open(c.proxies[0].Addr)
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestClientDoesNotRepeatPossiblyExecutedWrite(t *testing.T) {
	c := newCluster(t, 2)
	// The manager reads the whole call before it breaks the connection. Otherwise, the connection
	// could break before the client has sent the whole call. The client would then try the next
	// manager. That would be correct, but it is not what this test checks.
	abort := func(_ http.ResponseWriter, r *http.Request) bool {
		_, _ = io.Copy(io.Discard, r.Body)
		panic(http.ErrAbortHandler)
	}
	for _, p := range c.proxies {
		p.Intercept(abort)
	}
	err := create(t.Context(), c.client())
	if lost := new(client.UncertainError); !errors.As(err, &lost) || connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("got %v", err)
	}
	if calls := c.calls(); !slices.Equal(calls, []int{1, 0}) {
		t.Errorf("the managers got %v calls", calls)
	}
	// Reads change nothing, so the client repeats them on the next manager.
	c.proxies[1].Intercept(nil)
	if err := list(t.Context(), c.client()); err != nil {
		t.Error(err)
	}
}

func TestClientTreatsIncompleteAnswerAsLost(t *testing.T) {
	c := newCluster(t, 1)
	var cut atomic.Bool
	c.proxies[0].Intercept(func(w http.ResponseWriter, r *http.Request) bool {
		if !cut.Swap(false) {
			return false
		}
		_, _ = io.Copy(io.Discard, r.Body)
		w.Header().Set("Content-Type", r.Header.Get("Content-Type"))
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	})
	cut.Store(true)
	if err := list(t.Context(), c.client()); err != nil {
		t.Errorf("a read was not repeated: %v", err)
	}
	cut.Store(true)
	if err, lost := create(t.Context(), c.client()), new(client.UncertainError); !errors.As(err, &lost) {
		t.Errorf("got %v for a write, want an uncertain result", err)
	}
}

func TestClientRetriesPartlySentWrite(t *testing.T) {
	c := newCluster(t, 2)
	var asked atomic.Int64
	for _, p := range c.proxies {
		p.Intercept(func(http.ResponseWriter, *http.Request) bool {
			if asked.Add(1) == 1 {
				panic(http.ErrAbortHandler)
			}
			return false
		})
	}
	// An HTTP/2 server that has not read anything accepts at most 1 MiB of a call. So the client
	// can send only a part of this call.
	large := simcluster.NewService("large", "nginx", 0)
	large.Spec.Task.Container.Args = []string{strings.Repeat("a", 3<<20)}
	_, err := c.client().Services.CreateService(t.Context(), large)
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		t.Errorf("got %v", err)
	}
	if calls := c.calls(); !slices.Equal(calls, []int{1, 1}) {
		t.Errorf("the managers got %v calls", calls)
	}
}

func TestClientReportsStaleAnswersOnce(t *testing.T) {
	c := newCluster(t, 1)
	lost := time.Now().Add(-time.Hour).Truncate(time.Second)
	c.proxies[0].Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Warren-Stale", "true")
		w.Header().Set("Warren-Leaderless-Since", lost.UTC().Format(time.RFC3339))
		return false
	})
	var told []time.Time
	to := c.clientWith(func(since time.Time) { told = append(told, since) })
	for range 3 {
		if err := list(t.Context(), to); err != nil {
			t.Fatal(err)
		}
	}
	if len(told) != 1 || !told[0].Equal(lost) {
		t.Errorf("told %v", told)
	}
}

func TestClientCallDeadlineDuringLeaderElection(t *testing.T) {
	c := newCluster(t, 2)
	for _, p := range c.proxies {
		p.Intercept(refuse("an election is under way"))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
	defer cancel()
	began := time.Now()
	if err := create(ctx, c.client()); connect.CodeOf(err) != connect.CodeDeadlineExceeded {
		t.Errorf("got %v", err)
	}
	if took := time.Since(began); took > quickly {
		t.Errorf("it took %v", took)
	}
}

func TestClientSkipsManagerOfAnotherCluster(t *testing.T) {
	c, another := newCluster(t, 1), simcluster.Start(t)
	stranger, err := another.Open("")
	if err != nil {
		t.Fatal(err)
	}
	if err := list(t.Context(), c.client(stranger.Addr)); err != nil || stranger.Calls() > 0 || c.proxies[0].Calls() != 1 {
		t.Errorf("got %v, after %d calls to the other cluster's manager", err, stranger.Calls())
	}
}

// deaf returns the address of a server that accepts connections and never answers.
func deaf(t *testing.T) string {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var open []net.Conn
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			open = append(open, c)
			go func() { _, _ = io.Copy(io.Discard, c) }()
		}
	}()
	t.Cleanup(func() {
		listener.Close()
		<-done
		for _, c := range open {
			c.Close()
		}
	})
	return listener.Addr().String()
}

func TestClientSkipsManagerThatNeverAnswers(t *testing.T) {
	c := newCluster(t, 1)
	began := time.Now()
	if err := create(t.Context(), c.client(deaf(t))); err != nil {
		t.Error(err)
	}
	if took := time.Since(began); took > 20*time.Second {
		t.Errorf("it took %v", took)
	}
}

// forwarder returns the address of a server that passes all data to a manager and back, except while
// the test holds the lock.
func forwarder(t *testing.T, manager string) (addr string, lock *sync.RWMutex) {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	lock = new(sync.RWMutex)
	pass := func(to, from net.Conn) {
		defer to.Close()
		defer from.Close()
		for buffer := make([]byte, 32<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			}
			lock.RLock()
			_, err = to.Write(buffer[:n])
			lock.RUnlock()
			if err != nil {
				return
			}
		}
	}
	go func() {
		for {
			user, err := listener.Accept()
			if err != nil {
				return
			}
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", manager)
			if err != nil {
				user.Close()
				continue
			}
			go pass(conn, user)
			go pass(user, conn)
		}
	}()
	return listener.Addr().String(), lock
}

// TestUserStreamsSurviveShortOutage interrupts the network for a few seconds, as when a laptop changes
// to another wireless access point. On a slow link, a large part of a file also needs seconds.
func TestUserStreamsSurviveShortOutage(t *testing.T) {
	c := newCluster(t, 1)
	copying, outage := make(chan struct{}, 1), make(chan struct{})
	c.proxies[0].Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		if strings.HasSuffix(r.URL.Path, "/CopyFromTask") {
			copying <- struct{}{}
			<-outage
		}
		return false
	})
	addr, lock := forwarder(t, c.proxies[0].Addr)
	user, err := client.New(client.Options{Addrs: []string{addr}, Credentials: ann})
	if err != nil {
		t.Fatal(err)
	}
	copied := make(chan error, 1)
	go func() {
		files, err := user.Exec.CopyFromTask(t.Context(), &warrenv1.CopyFromTaskRequest{Task: "missing", Path: "/"})
		if err == nil {
			_, err = files.Receive()
		}
		copied <- err
	}()
	<-copying
	call, err := user.Exec.ExecTask(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := call.SendHeaders(); err != nil {
		t.Fatal(err)
	}
	for c.proxies[0].Calls() < 2 {
		time.Sleep(10 * time.Millisecond)
	}
	lock.Lock()
	time.Sleep(6 * time.Second)
	lock.Unlock()
	close(outage)
	if err := <-copied; !rpc.IsRemote(err) {
		t.Errorf("cp: got %v, want the manager's answer that there is no such task", err)
	}
	if err := call.Send(&warrenv1.ExecTaskRequest{Start: &warrenv1.ExecStart{Task: "missing"}}); err != nil {
		t.Fatal(err)
	}
	if _, err := call.Receive(); !rpc.IsRemote(err) {
		t.Errorf("exec: got %v, want the manager's answer that there is no such task", err)
	}
}
