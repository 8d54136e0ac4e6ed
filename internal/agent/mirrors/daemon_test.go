package mirrors

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/volumes"
	"github.com/cuemby/warren/internal/model/mirror"
	"github.com/cuemby/warren/internal/model/mirror/link"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == HelperCommand {
		os.Exit(Help(os.Stdin, os.Stdout))
	}
	os.Exit(m.Run())
}

// record is the record of the volume v1, whose writer is the node of the tests.
var record = mirror.Record{
	Volume: "v1", Version: 4, Epoch: 3, Stage: mirror.Mirrored, Formatted: true,
	Writer: mirror.Copy{Node: "n1", ID: 1}, Peer: mirror.Copy{Node: "n2", ID: 1},
}

func assignments(r mirror.Record) *warrenv1.MirrorAssignments {
	return &warrenv1.MirrorAssignments{Assignments: []*warrenv1.MirrorAssignment{{
		Record: mirrorwire.RecordMessage(r), VolumeName: "pgdata", Port: 61000,
		Addresses: map[string]string{"n1": "10.208.1.1", "n2": "10.208.2.1"},
	}}}
}

// node has a client, and plays warren-mirror for it. The volume v1 is a plain folder.
type node struct {
	*Client
	t       *testing.T
	dir     string
	data    string // the folder of v1
	stop    func()
	changed chan struct{} // readable after a change of the following fields

	mu                sync.Mutex
	status            *link.Status // nil if the node has no copy
	socket            net.Conn     // nil while the agent is not connected
	connections       int
	assigned          []link.Assign // in the present connection
	imported          []link.Imported
	leaving, stopping bool // in the present connection
	guarded           map[uint16]netip.Addr
	containers        []string
	usedBytes         int64 // 0 plays a daemon that ignores Lease.Measure
}

// newNode returns a node on which v1 is mounted and offered, and starts its client.
func newNode(t *testing.T) *node {
	t.Helper()
	n := bareNode(t)
	n.status = &link.Status{Volume: "v1", Name: "pgdata", Report: mirror.Report{
		Stored: record, Copy: 1, Disk: mirror.UpToDate, Primary: true, Mounted: true, Offered: true,
	}}
	n.listen()
	n.start()
	if err := n.Await(t.Context(), "v1", func(string) {}); err != nil {
		t.Fatal(err)
	}
	return n
}

// bareNode returns a node without the daemon, whose client does not run yet.
func bareNode(t *testing.T) *node {
	t.Helper()
	n := &node{t: t, dir: t.TempDir(), changed: make(chan struct{}, 1)}
	n.data = filepath.Join(n.dir, "mount", "data")
	if err := os.MkdirAll(n.data, 0o755); err != nil {
		t.Fatal(err)
	}
	return n
}

// start starts the client of a new agent process.
func (n *node) start() {
	n.t.Helper()
	store, err := volumes.Open(filepath.Join(n.dir, "volumes"))
	if err != nil {
		n.t.Fatal(err)
	}
	c := New(Options{
		Socket: filepath.Join(n.dir, "s"), PortsFile: filepath.Join(n.dir, "ports"), NodeID: func() string { return "n1" },
		Guard: func(_ context.Context, peers map[uint16]netip.Addr) error {
			n.change(func() { n.guarded = peers })
			return nil
		},
		HasContainer: func(id string) bool {
			n.mu.Lock()
			defer n.mu.Unlock()
			return slices.Contains(n.containers, id)
		},
		Volumes: store, SupportChanged: func() { signal(n.changed) }, Logger: slog.New(slog.DiscardHandler),
	})
	c.Tasks = oneVolume{}
	n.Client = c
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	c.RestorePorts(ctx)
	running.Go(func() { c.Run(ctx) })
	n.stop = func() { cancel(); running.Wait() }
	n.t.Cleanup(n.stop)
}

func (n *node) listen() {
	n.t.Helper()
	listener, err := net.Listen("unix", filepath.Join(n.dir, "s"))
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			socket, err := listener.Accept()
			if err != nil {
				return
			}
			n.serve(socket)
		}
	}()
}

func (n *node) serve(socket net.Conn) {
	defer socket.Close()
	defer n.change(func() { n.socket = nil })
	n.set(func() {
		n.socket, n.connections = socket, n.connections+1
		n.assigned, n.leaving, n.stopping = nil, false, false
	})
	conn := link.NewConn[link.Event, link.Request](socket)
	for {
		r, err := conn.Receive()
		if err != nil {
			return
		}
		n.set(func() {
			switch {
			case r.Assign != nil:
				n.assigned = append(n.assigned, *r.Assign)
			case r.Acquire != nil && !n.status.Report.Offered:
				_ = conn.Send(link.Event{Grant: &link.Grant{Volume: "v1", User: r.Acquire.User, Error: "not offered"}})
			case r.Acquire != nil && r.Acquire.Measure && n.usedBytes > 0:
				_ = conn.Send(link.Event{Grant: &link.Grant{Volume: "v1", User: r.Acquire.User, UsedBytes: n.usedBytes}})
			case r.Acquire != nil:
				n.status.Users = slices.Compact(append(n.status.Users, r.Acquire.User))
				_ = conn.Send(link.Event{Grant: &link.Grant{Volume: "v1", User: r.Acquire.User, Path: n.data}})
			case r.Free != nil:
				n.status.Users = slices.DeleteFunc(n.status.Users, func(user string) bool { return user == r.Free.User })
			case r.Imported != nil:
				n.imported = append(n.imported, *r.Imported)
			}
			n.leaving, n.stopping = n.leaving || r.Leave, n.stopping || r.Stop
		})
	}
}

func (n *node) change(f func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	f()
	signal(n.changed)
}

// set is like change, and sends the daemon's state.
func (n *node) set(f func()) {
	n.change(func() {
		f()
		state := &link.State{Support: link.Support{FreeBytes: 1 << 30}}
		if n.status != nil {
			state.Volumes = []link.Status{*n.status}
		}
		if n.socket != nil {
			_ = link.NewConn[link.Event, link.Request](n.socket).Send(link.Event{State: state})
		}
	})
}

// until waits for a condition, which it checks with the mutex held.
func (n *node) until(what string, done func() bool) {
	n.t.Helper()
	for timeout := time.After(time.Minute); ; {
		n.mu.Lock()
		finished := done()
		n.mu.Unlock()
		if finished {
			return
		}
		select {
		case <-n.changed:
		case <-n.Changed():
		case <-timeout:
			n.t.Fatalf("timeout while waiting until %s", what)
		}
	}
}
