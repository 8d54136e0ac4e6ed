package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os/user"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
	"github.com/cuemby/warren/test/simcluster"
)

type clusterKey struct{}

// scriptTimeout limits how long a script may wait.
const scriptTimeout = 10 * time.Minute

// scriptCluster is the cluster that one test script uses. The embedded Cluster is nil until the
// script creates a cluster.
type scriptCluster struct {
	*simcluster.Cluster
	ctx context.Context
}

func clusterOf(ts *testscript.TestScript) *scriptCluster {
	c := ts.Value(clusterKey{}).(*scriptCluster)
	if c.Cluster == nil {
		ts.Fatalf("there is no cluster: begin with `cluster` or `manager start`")
	}
	return c
}

// prepareCluster runs before each script. It sets the variables CLOSED and ACCOUNT, whose values
// are different on each machine.
func prepareCluster(e *testscript.Env) error {
	ctx, cancel := context.WithTimeout(context.Background(), scriptTimeout)
	e.Defer(cancel)
	e.Values[clusterKey{}] = &scriptCluster{ctx: ctx}
	closed, err := net.Listen("tcp", "127.0.0.2:0") // other tests use 127.0.0.1, so they cannot take this port
	if err != nil {
		return err
	}
	e.Setenv("CLOSED", closed.Addr().String()) // an address on which nobody listens any more
	me, err := user.Current()
	if err != nil {
		return err
	}
	e.Setenv("ACCOUNT", me.Username) // the account that calls through a unix socket
	return closed.Close()
}

// createCluster implements the script command "cluster HOST…": it creates a cluster whose nodes
// have these hostnames.
func createCluster(ts *testscript.TestScript, _ bool, hosts []string) {
	steerManager(ts, false, []string{"start"})
	c := clusterOf(ts)
	ts.Check(c.Init(c.ctx))
	ts.Check(c.Join(c.ctx, hosts...))
}

// steerManager implements the script commands that control the manager:
//
//	manager start                 start a manager without a cluster; set WARREN_SOCKET and MANAGER to its addresses
//	manager restart               stop the manager and start it again
//	manager break                 close all connections to the manager
//	manager conflict N KIND NAME  change a service or node before each of the next N updates
func steerManager(ts *testscript.TestScript, _ bool, args []string) {
	if args[0] == "start" {
		c, err := simcluster.New()
		ts.Check(err)
		ts.Value(clusterKey{}).(*scriptCluster).Cluster = c
		ts.Defer(func() { ts.Check(c.Close()) })
		ts.Setenv("WARREN_SOCKET", c.Proxy.Addr)
		ts.Setenv("MANAGER", c.Addr())
		return
	}
	c := clusterOf(ts)
	switch args[0] {
	case "restart":
		ts.Check(c.Restart())
	case "break":
		c.Proxy.Break()
	case "without": // the calls with these names, like an earlier version
		c.Proxy.Intercept(func(w http.ResponseWriter, r *http.Request) bool {
			unknown := slices.Contains(args[1:], path.Base(r.URL.Path))
			if unknown {
				http.NotFound(w, r)
			}
			return unknown
		})
	case "conflict":
		n, err := strconv.Atoi(args[1])
		ts.Check(err)
		conflict(ts, int64(n), args[2], args[3])
	default:
		ts.Fatalf("manager %s is not known", args[0])
	}
}

// conflict changes a service or a node before each of the next n updates, as another user would.
func conflict(ts *testscript.TestScript, n int64, kind, name string) {
	c := clusterOf(ts)
	var updates atomic.Int64
	c.Proxy.Intercept(func(_ http.ResponseWriter, r *http.Request) bool {
		switch r.URL.Path {
		case warrenv1connect.ServiceServiceUpdateServiceProcedure, warrenv1connect.NodeServiceUpdateNodeProcedure:
			if update := updates.Add(1); update <= n {
				if err := relabel(c, kind, name, fmt.Sprint("conflict-", update)); err != nil {
					panic(err)
				}
			}
		}
		return false
	})
}

// relabel adds a label to a service or a node.
func relabel(c *scriptCluster, kind, name, label string) error {
	if kind == "node" {
		node, err := c.Client.Nodes.GetNode(c.ctx, &warrenv1.GetNodeRequest{Ref: name})
		if err != nil {
			return err
		}
		spec := node.GetEntry().GetNode().GetSpec()
		spec.Labels = with(spec.GetLabels(), label)
		_, err = c.Client.Nodes.UpdateNode(c.ctx, &warrenv1.UpdateNodeRequest{Ref: name, Spec: spec})
		return err
	}
	service, err := c.Client.Services.GetService(c.ctx, &warrenv1.GetServiceRequest{Ref: name})
	if err != nil {
		return err
	}
	spec := service.GetEntry().GetService().GetSpec()
	spec.Labels = with(spec.GetLabels(), label)
	_, err = c.Client.Services.UpdateService(c.ctx, &warrenv1.UpdateServiceRequest{Ref: name, Spec: spec})
	return err
}

func with(labels map[string]string, label string) map[string]string {
	if labels == nil {
		labels = map[string]string{}
	}
	labels[label] += "x" // a new value on every call
	return labels
}

// steerNode implements the script commands that control simulated nodes:
//
//	node join HOST…      start nodes that join the cluster
//	node drbd HOST…      the same, for nodes that can have mirrored volumes
//	node agent HOST      start an agent that waits to join, with its socket at WARREN_AGENT_SOCKET
//	node stop HOST       stop the node's agent
//	node connect HOST    start the node's agent again
//	node crash HOST      end the node's session without notice, and wait until the node is down
//	node hold HOST…      block pulls of images whose name contains "slow", as at the start
//	node release HOST…   let these pulls finish
//	node renew HOST      renew the node's certificate
//	node ingress HOST    start warren-ingress on the node
//	node cut HOST        disconnect the node from the overlay
//	node mend HOST       connect the node to the overlay again
//	node ipv6 HOST FAULT let IPv6 on the node be old, failed, unrestricted or ok
//	node take HOST PORT  let another program on the node use the port
func steerNode(ts *testscript.TestScript, _ bool, args []string) {
	c := clusterOf(ts)
	switch args[0] {
	case "join":
		ts.Check(c.Join(c.ctx, args[1:]...))
		return
	case "drbd":
		ts.Check(c.JoinWithDRBD(c.ctx, args[1:]...))
		return
	case "agent":
		n, err := c.StartAgent(args[1])
		ts.Check(err)
		socket, err := n.Serve()
		ts.Check(err)
		ts.Setenv("WARREN_AGENT_SOCKET", socket)
		return
	}
	hosts := args[1:]
	if args[0] == "take" || args[0] == "ipv6" {
		hosts = args[1:2]
	}
	for _, host := range hosts {
		n := c.Node(host)
		if n == nil {
			ts.Fatalf("there is no node %s", host)
		}
		switch args[0] {
		case "stop":
			ts.Check(n.Stop(c.ctx))
		case "crash":
			ts.Check(n.Crash(c.ctx))
		case "release":
			n.Release()
		case "hold":
			n.Hold()
		case "connect":
			n.Connect()
		case "ingress":
			ts.Check(n.StartIngress(c.ctx))
		case "renew":
			ts.Check(n.Renew(c.ctx))
			ts.Check(c.AwaitRotation(c.ctx, host))
		case "cut", "mend":
			n.Cut(args[0] == "cut")
		case "ipv6":
			fault, known := map[string]simcluster.IPv6Fault{"ok": simcluster.NoIPv6Fault, "old": simcluster.IPv6Old, "failed": simcluster.IPv6Failed, "unrestricted": simcluster.IPv6Unrestricted}[args[2]]
			if !known {
				ts.Fatalf("fault %s is not known", args[2])
			}
			ts.Check(n.SetIPv6Fault(c.ctx, fault))
		case "take":
			port, err := strconv.ParseUint(args[2], 10, 16)
			ts.Check(err)
			n.TakePort(uint32(port))
		default:
			ts.Fatalf("node %s is not known", args[0])
		}
	}
}

// write implements the script command "write TASK stdout|stderr LINE…": it adds lines to the output
// of a task.
func write(ts *testscript.TestScript, _ bool, args []string) {
	stream := warrenv1.OutputStream_OUTPUT_STREAM_STDOUT
	if args[1] == "stderr" {
		stream = warrenv1.OutputStream_OUTPUT_STREAM_STDERR
	}
	ts.Check(clusterOf(ts).Write(args[0], stream, args[2:]...))
}

// await implements five script commands. "await SERVICE N" waits until N tasks of the service run.
// "await JOB end" waits until the job's run has ended. "await SERVICE TEXT" waits until the reason
// why the service has not reached its desired state contains TEXT. "await volume/NAME STATE" waits
// until a mirrored volume has this state, or with "acceptable" until a user can accept a copy.
// "await managers renewed" waits until the managers have certificates of a new CA.
func await(ts *testscript.TestScript, _ bool, args []string) {
	c := clusterOf(ts)
	if slices.Equal(args, []string{"managers", "renewed"}) {
		ts.Check(c.AwaitRenewedManagers(c.ctx))
		return
	}
	if name, is := strings.CutPrefix(args[0], "volume/"); is {
		streams := &output.Streams{Err: output.Stream{Writer: ts.Stderr()}, Now: time.Now}
		_, err := progress.FollowMirror(c.ctx, c.Client, streams, name, progress.Limits{Stall: time.Minute}, func(e *warrenv1.VolumeEntry) bool {
			if slices.ContainsFunc(e.GetMirror().GetCopies(), func(c *warrenv1.MirrorCopyEntry) bool { return c.GetRetired() && c.GetReachable() }) {
				return false // its node is about to delete it
			}
			status := e.GetMirror().GetMirror().GetStatus()
			stored := texts.Enum(status.GetState()) // the view says "degraded" before the managers have dropped a copy
			return view.MirrorState(e) == args[1] && stored == args[1] || args[1] == "acceptable" && len(status.GetAcceptable()) > 0
		})
		ts.Check(err)
		return
	}
	if n, err := strconv.ParseUint(args[1], 10, 32); err == nil {
		ts.Check(c.Await(c.ctx, args[0], uint32(n)))
		return
	}
	if args[1] == "end" {
		_, err := c.AwaitJob(c.ctx, args[0])
		ts.Check(err)
		return
	}
	ts.Check(c.AwaitReason(c.ctx, args[0], args[1]))
}

// steer runs one step of the script command "meanwhile", such as "manager restart".
func steer(ts *testscript.TestScript, step string) {
	args := strings.Fields(step)
	switch args[0] {
	case "manager":
		steerManager(ts, false, args[1:])
	case "node":
		steerNode(ts, false, args[1:])
	default:
		ts.Fatalf("step %s is not known", args[0])
	}
}
