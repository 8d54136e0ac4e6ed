package rules

import (
	"bytes"
	"crypto/rand"
	"net"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// echo starts a server that returns each UDP packet to its sender.
func (h *host) echo(at string) {
	var socket net.PacketConn
	h.must(h.do(func() (err error) {
		socket, err = net.ListenPacket("udp", at)
		return err
	}))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for packet := make([]byte, 1<<16); ; {
			n, from, err := socket.ReadFrom(packet)
			if err != nil {
				return
			}
			_, _ = socket.WriteTo(packet[:n], from)
		}
	}()
	h.t.Cleanup(func() {
		socket.Close()
		<-done
	})
}

// echoes checks that the first UDP packet of each size returns unchanged.
func (h *host) echoes(network, to string) {
	h.t.Helper()
	conn, err := h.dial(network, to)
	h.must(err)
	defer conn.Close()
	for _, size := range []int{1322, 1323, 1342, 1343, 1372, 1392, 1393, 1452, 1472, 1473, 4000, 60000, 1392} {
		sent, got := make([]byte, size), make([]byte, 1<<16)
		_, _ = rand.Read(sent)
		h.must(conn.SetDeadline(time.Now().Add(waitLimit)))
		_, err := conn.Write(sent)
		h.must(err)
		if n, err := conn.Read(got); err != nil || !bytes.Equal(got[:n], sent) {
			h.t.Errorf("%d bytes over %s to %s: got %d bytes, %v", size, network, to, n, err)
			return
		}
	}
}

func TestLargeUDPPacketsPassEveryNode(t *testing.T) {
	onVariants(t, variants[:2], func(_ *testing.T, w *world) {
		for _, h := range []*host{w.node, w.other} {
			h.run("ip", "link", "set", "warren-wg", "mtu", "1420")
			h.sysctl("ipv4/conf/all/rp_filter", "1")
		}
		w.keepClients()
		for h, gateway := range map[*host]string{w.a: "10.208.3.1", w.d: "10.208.4.1"} {
			h.run("ip", "route", "replace", "default", "via", gateway, "mtu", "1420")
			h.run("ip", "-6", "route", "replace", "default", "via", sixOf(gateway), "mtu", "1420")
			h.echo(":7")
		}
		w.outside.run("nft", `add table inet client
			add chain inet client input { type filter hook input priority raw; }
			add rule inet client input icmp type destination-unreachable drop
			add rule inet client input icmpv6 type packet-too-big drop`)
		near, far := service("near", vip1, aAddr), service("far", vip2, dAddr)
		near.Published = []traffic.Published{{Port: 7001, Target: 7, Protocol: traffic.UDP, KeepsClient: true}}
		far.Published = []traffic.Published{{Port: 7002, Target: 7, Protocol: traffic.UDP, KeepsClient: true}, {Port: 7003, Target: 7, Protocol: traffic.UDP}}
		w.replace(near, far)
		for _, withoutDF := range []string{"0", "1"} {
			w.outside.sysctl("ipv4/ip_no_pmtu_disc", withoutDF)
			for _, port := range []string{":7001", ":7002"} {
				for _, c := range w.outside.versions("udp4", nodeAddr+port, "") {
					w.outside.echoes(c.network, c.to)
				}
			}
		}
		w.outside.echoes("udp4", nodeAddr+":7003") // without frames, the node fragments the client's packets
	})
}
