package nft

import (
	"encoding/binary"
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"

	"github.com/cuemby/warren/internal/agent/overlay/rules/queue"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// holdChain is the chain to which the maps lead while a VIP or a published port waits for an endpoint.
const holdChain = "hold"

// addHold adds the rules that send new TCP connections to package queue. They are in NAT chains, which
// only the first packet of a connection passes. If `enqueue` is nil, no connection waits.
func (s *schema) addHold(ip ipVersion, enqueue expr.Any) {
	s.sets = append(s.sets, &nftables.Set{Name: heldSet, KeyType: ip.addr})
	s.regular = append(s.regular, regularChain{name: holdChain})
	if enqueue == nil {
		return
	}
	s.prepend(holdChain, join(equals(protocol, byte(traffic.TCP)), opensConnection(), enqueue))
	for i := range s.base {
		// An accepted packet skips the remaining NAT rules, so this rule must be the last one.
		if c := &s.base[i]; c.name == "postrouting" {
			c.rules = append(c.rules, join(ip.key(daddr), inSet(heldSet), jump(holdChain)))
		}
	}
}

// opensConnection matches the TCP packets that have the flag SYN, but not ACK.
func opensConnection() rule {
	const syn, ack = 0x02, 0x10
	return rule{
		&expr.Payload{DestRegister: reg1, Base: expr.PayloadBaseTransportHeader, Offset: 13, Len: 1},
		&expr.Bitwise{SourceRegister: reg1, DestRegister: reg1, Len: 1, Mask: []byte{syn | ack}, Xor: []byte{0}},
		&expr.Cmp{Op: expr.CmpOpEq, Register: reg1, Data: []byte{syn}},
	}
}

// ProbeQueue finds an expression that queues packets, for the next Replace: that of nftables, or else
// the target NFQUEUE of iptables. It returns an error if the kernel has neither.
func (b *Backend) ProbeQueue() (err error) {
	// This is struct xt_NFQ_info_v3, padded to 8 bytes: the first queue, the number of queues, and flags.
	var info xt.Unknown
	for _, value := range []uint16{queue.Number, 1, uint16(expr.QueueFlagBypass), 0} {
		info = binary.NativeEndian.AppendUint16(info, value)
	}
	for _, enqueue := range []expr.Any{
		&expr.Queue{Num: queue.Number, Total: 1, Flag: expr.QueueFlagBypass}, &expr.Target{Name: "NFQUEUE", Rev: 3, Info: &info},
	} {
		if err := b.connect(); err != nil {
			return err
		}
		table := b.conn.AddTable(&nftables.Table{Family: b.ip.family, Name: "warren-probe"})
		b.conn.AddChain(&nftables.Chain{Name: holdChain, Table: table})
		b.addRules(table, holdChain, []rule{{enqueue}})
		b.conn.DelTable(table)
		if err = b.flush(); err == nil {
			b.enqueue = enqueue
			return nil
		}
	}
	return fmt.Errorf("the kernel has neither the module nft_queue nor xt_NFQUEUE: %w", err)
}
