package conntrack

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/cuemby/warren/internal/agent/overlay/rules/netfilter"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic/traffictest"
)

// lateFilter calls `meanwhile` after the table was read, and before a connection is deleted.
type lateFilter struct {
	staleFilter
	meanwhile func()
}

func (f lateFilter) MatchConntrackFlow(flow *netlink.ConntrackFlow) bool {
	f.meanwhile()
	return f.staleFilter.MatchConntrackFlow(flow)
}

func TestNewConnectionFromPortOfClosedOneSurvives(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to create a network namespace")
	}
	ns, err := netfilter.NewNamespace()
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	const oldTask, newTask = "127.0.0.2", "127.0.0.3"
	node := traffictest.Node(3)
	filter := staleFilter{
		changes: &changes{dead: map[netip.Addr]bool{netip.MustParseAddr(oldTask): true}},
		node:    node, query: func(ask func(*traffic.Facts) bool) bool { return ask(traffic.NewFacts(node)) },
	}
	client := net.Dialer{LocalAddr: &net.TCPAddr{Port: 40000}}
	var flows []*netlink.ConntrackFlow
	err = ns.Run(func() error {
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp4", ":80")
		if err != nil {
			return err
		}
		defer listener.Close()
		leadTo := func(task string) error {
			const script = "ip link set lo up && iptables -t nat -I OUTPUT -p tcp -j DNAT --to $0"
			return exec.CommandContext(t.Context(), "sh", "-c", script, task).Run()
		}
		if err := errors.Join(leadTo(oldTask), connectAndClose(&client, listener), leadTo(newTask)); err != nil {
			return err
		}
		var second net.Conn
		dialing := errors.New("the table has no connection")
		_, err = netlink.ConntrackDeleteFilters(netlink.ConntrackTable, netlink.FAMILY_V4,
			lateFilter{filter, func() { second, dialing = client.Dial("tcp", "127.0.0.1:80") }})
		if err := errors.Join(err, dialing); err != nil {
			return err
		}
		defer second.Close()
		flows, err = netlink.ConntrackTableList(netlink.ConntrackTable, netlink.FAMILY_V4)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if len(flows) != 1 || flows[0].Reverse.SrcIP.String() != newTask {
		t.Errorf("got the connections %v, want one to the new task", flows)
	}
}

// connectAndClose makes a connection that the server closes first. So the client's port is free at once.
func connectAndClose(client *net.Dialer, listener net.Listener) error {
	conn, err := client.Dial("tcp", "127.0.0.1:80")
	if err != nil {
		return err
	}
	defer conn.Close()
	accepted, err := listener.Accept()
	if err != nil {
		return err
	}
	accepted.Close()
	_, err = io.ReadAll(conn)
	return err
}
