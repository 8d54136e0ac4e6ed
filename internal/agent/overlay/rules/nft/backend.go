package nft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/overlay/rules/netfilter"
	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

const (
	// elementsPerMessage is the largest number of set elements in one netlink message. The length
	// field of a message has only 16 bits.
	elementsPerMessage = 800
	// elementsPerTransaction is the largest number of set elements in one transaction when a table
	// is built. It is large enough to be fast, and small enough for the memory that the elements
	// need while they are sent.
	elementsPerTransaction = 8 * elementsPerMessage
	// socketBuffer is the size of the socket's buffers in bytes. They have room for the answers to
	// the largest transaction.
	socketBuffer = 8 << 20
)

// tables contains the two names of Warren's nftables table. While one table is active, the next
// table is built under the other name.
var tables = [2]string{"warren-a", "warren-b"}

// HasTable reports whether a name is one of Warren's tables, active or not.
func HasTable(name string) bool { return slices.Contains(tables[:], name) }

// Backend applies traffic facts with its own nftables table. It communicates with the kernel over
// netlink. It is not safe for concurrent use, except for IsOwnSocket and IsActiveTable.
type Backend struct {
	node traffic.Node
	ip   ipVersion
	ns   netfilter.Namespace

	conn   *nftables.Conn
	socket atomic.Uint32 // netlink port, which identifies this backend's changes in notifications

	table     *nftables.Table        // the active table; nil before the first Replace
	tableName atomic.Pointer[string] // name of the active table, for concurrent use
	layout    *layout
	sets      map[string]*nftables.Set
	lastID    uint32 // last id given to a set; unique within a transaction

	restricted bool               // forwarded packets that are not Warren's are dropped
	peerPorts  []traffic.PeerPort // those of the last Replace
	enqueue    expr.Any           // see ProbeQueue; nil if the kernel cannot queue packets
}

// New returns the backend of a node whose rules are in the namespace ns. If the node is the result of
// traffic.Node.ForIPv6, the backend applies facts for IPv6. New does not contact the kernel.
func New(node traffic.Node, ns netfilter.Namespace) *Backend {
	return &Backend{node: node, ip: versionOf(node.Addr), ns: ns}
}

// Restrict makes the next Replace create a table that drops all forwarded packets that do not
// belong to the overlay. This affects all programs on the machine: if a rule in another table
// accepts such a packet, this table drops the packet nevertheless.
func (b *Backend) Restrict() { b.restricted = true }

// schema returns the rules that do not change between two calls of Replace.
func (b *Backend) schema() schema {
	s := schemaOf(b.node, b.ns.FiltersBridgedPackets(byte(b.ip.family)), b.restricted)
	s.addPeerPorts(b.node, b.peerPorts)
	s.addHold(b.ip, b.enqueue)
	return s
}

// connect opens the netlink connection if it is not open.
func (b *Backend) connect() error {
	if b.conn != nil {
		return nil
	}
	conn, err := nftables.New(nftables.AsLasting(), nftables.WithNetNSFd(b.ns.FD()), nftables.WithSockOptions(
		func(c *netlink.Conn) error {
			if err := errors.Join(c.SetReadBuffer(socketBuffer), c.SetWriteBuffer(socketBuffer)); err != nil {
				return err
			}
			id, err := portID(c)
			b.socket.Store(id)
			return err
		}))
	if err != nil {
		return fmt.Errorf("connect to nftables: %w", err)
	}
	b.conn = conn
	return nil
}

func (b *Backend) disconnect() {
	if b.conn != nil {
		_ = b.conn.CloseLasting()
		b.conn = nil
	}
}

// flush sends the collected messages to the kernel as one transaction. After an error it closes the
// connection, because unread answers may remain in it.
func (b *Backend) flush() error {
	if err := b.conn.Flush(); err != nil {
		b.disconnect()
		return err
	}
	return nil
}

// Probe returns an error if this kernel's nftables lacks a feature that the rules need. It creates
// a table that uses all these features, and deletes the table in the same transaction.
func (b *Backend) Probe() error {
	if err := b.connect(); err != nil {
		return err
	}
	table := b.conn.AddTable(&nftables.Table{Family: b.ip.family, Name: "warren-probe"})
	networks := []string{"net-probe"}
	b.build(table, newLayout(b.node), networks, []chain{{name: "from-probe", networks: networks}, {name: "to-probe", networks: networks}})
	b.addBaseChains(table)
	b.conn.DelTable(table)
	b.refuseIPv6Frames()
	if err := b.flush(); err != nil {
		return fmt.Errorf("check whether the kernel supports the nftables rules: %w", err)
	}
	return nil
}

// Replace builds a new table from the facts and activates it in place of the old table. There is no
// moment at which neither table filters packets. After an error the old table may still be active;
// call Replace again.
func (b *Backend) Replace(ctx context.Context, f *traffic.Facts) error {
	if err := b.connect(); err != nil {
		return err
	}
	stands, err := b.activeBaseChains()
	if err != nil {
		return err
	}
	table := &nftables.Table{Family: b.ip.family, Name: tables[0]}
	if len(stands) > 0 && stands[0].Table.Name == tables[0] {
		table.Name = tables[1]
	}

	b.peerPorts = f.PeerPorts
	l := newLayout(b.node)
	s := l.change(f.All())
	b.conn.AddTable(table) // delete what an earlier attempt has left
	b.conn.DelTable(table)
	b.conn.AddTable(table)
	sets := b.build(table, l, s.newSets, s.newChains)
	b.refuseIPv6Frames()
	if err := b.flush(); err != nil {
		return fmt.Errorf("create nftables table %s: %w", table.Name, err)
	}
	for part := range slices.Chunk(s.added, elementsPerTransaction) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := b.connect(); err != nil {
			return err
		}
		if err := elements(b.conn.SetAddElements, sets, part); err != nil {
			return err
		}
		if err := b.flush(); err != nil {
			return fmt.Errorf("add rules to nftables table %s: %w", table.Name, err)
		}
	}
	if err := b.activate(table, stands); err != nil {
		return fmt.Errorf("activate nftables table %s: %w", table.Name, err)
	}
	b.table, b.layout, b.sets = table, l, sets
	b.tableName.Store(&table.Name)
	return nil
}

// activeBaseChains returns the base chains of the active table, or nil if no table is active. If an
// earlier agent process was killed while it activated a new table, the old table may still have NAT
// chains, but no other base chains. So the active table is the one that has base chains of other
// types too.
func (b *Backend) activeBaseChains() ([]*nftables.Chain, error) {
	chains, err := b.conn.ListChainsOfTableFamily(b.ip.family)
	if err != nil {
		return nil, fmt.Errorf("list nftables chains: %w", err)
	}
	hooked := map[string][]*nftables.Chain{}
	inForce := ""
	for _, c := range chains {
		if c.Hooknum == nil || !HasTable(c.Table.Name) {
			continue
		}
		hooked[c.Table.Name] = append(hooked[c.Table.Name], c)
		if inForce == "" || c.Type != nftables.ChainTypeNAT {
			inForce = c.Table.Name
		}
	}
	return hooked[inForce], nil
}

// activate replaces the active table with a new one. The list `old` contains the base chains of the
// old table. The old NAT chains are deleted one transaction later than the other chains. Otherwise
// a packet could miss both the new and the old NAT chain: the new chain is created just after the
// packet has passed its position, and the old chain is deleted before the packet reaches it.
func (b *Backend) activate(table *nftables.Table, old []*nftables.Chain) error {
	b.addBaseChains(table)
	for _, c := range old {
		if c.Type != nftables.ChainTypeNAT {
			b.conn.DelChain(c)
		}
	}
	if err := b.flush(); err != nil || len(old) == 0 {
		return err
	}
	if err := b.connect(); err != nil {
		return err
	}
	b.conn.DelTable(old[0].Table)
	return b.flush()
}

// build adds a table's sets and chains to the next transaction, except for the table's base chains.
func (b *Backend) build(table *nftables.Table, l *layout, networks []string, chains []chain) map[string]*nftables.Set {
	fixed := b.schema()
	sets := map[string]*nftables.Set{}
	for _, set := range fixed.sets {
		b.addSet(table, set)
		sets[set.Name] = set
	}
	for _, network := range networks {
		sets[network] = b.addSet(table, &nftables.Set{Name: network, KeyType: b.ip.addr})
	}
	for _, c := range fixed.regular {
		b.conn.AddChain(&nftables.Chain{Name: c.name, Table: table})
	}
	for _, c := range fixed.regular {
		b.addRules(table, c.name, c.rules)
	}
	for _, c := range chains {
		b.addChain(table, c)
	}
	for _, c := range l.slots {
		b.addChain(table, c)
	}
	return sets
}

// addBaseChains adds the table's base chains to the next transaction. They receive packets from the
// kernel's hooks.
func (b *Backend) addBaseChains(table *nftables.Table) {
	policy := nftables.ChainPolicyAccept
	for _, c := range b.schema().base {
		b.conn.AddChain(&nftables.Chain{
			Name: c.name, Table: table, Type: c.kind, Hooknum: c.hook, Priority: &c.priority, Policy: &policy,
		})
		b.addRules(table, c.name, c.rules)
	}
}

// addSet adds a set to the next transaction. It assigns the set's id itself, because the nftables
// library's way to assign ids is not safe for concurrent use.
func (b *Backend) addSet(table *nftables.Table, set *nftables.Set) *nftables.Set {
	b.lastID++
	set.Table, set.ID = table, b.lastID
	_ = b.conn.AddSet(set, nil) // fails only for anonymous sets
	return set
}

func (b *Backend) addChain(table *nftables.Table, c chain) {
	b.conn.AddChain(&nftables.Chain{Name: c.name, Table: table})
	b.addRules(table, c.name, b.ip.rulesOf(c))
}

func (b *Backend) addRules(table *nftables.Table, chain string, list []rule) {
	for _, r := range list {
		b.conn.AddRule(&nftables.Rule{Table: table, Chain: &nftables.Chain{Name: chain, Table: table}, Exprs: r})
	}
}

// Apply changes the table after a change of the facts. After an error the state of the table is
// unknown: call Replace.
func (b *Backend) Apply(_ context.Context, _ *traffic.Facts, d traffic.Delta) error {
	err := b.change(d)
	if err != nil {
		b.disconnect()
	}
	return err
}

// change applies changed facts in one transaction. There is one chain for each number of endpoints.
// If a number occurs for the first time, an earlier transaction creates its chain.
func (b *Backend) change(d traffic.Delta) error {
	if err := b.connect(); err != nil {
		return err
	}
	s := b.layout.change(d)
	if len(s.slotChains) > 0 {
		for _, c := range s.slotChains {
			b.addChain(b.table, c)
		}
		if err := b.flush(); err != nil {
			return err
		}
	}
	for _, network := range s.newSets {
		b.sets[network] = b.addSet(b.table, &nftables.Set{Name: network, KeyType: b.ip.addr})
	}
	for _, c := range s.newChains {
		b.addChain(b.table, c)
	}
	if err := elements(b.conn.SetDeleteElements, b.sets, s.removed); err != nil {
		return err
	}
	if err := elements(b.conn.SetAddElements, b.sets, s.added); err != nil {
		return err
	}
	for _, name := range s.removedChains {
		b.conn.DelChain(&nftables.Chain{Name: name, Table: b.table})
	}
	for _, network := range s.removedSets {
		b.conn.DelSet(b.sets[network])
		delete(b.sets, network)
	}
	return b.flush()
}

// elements adds elements to sets, or deletes them, in the next transaction. For this, it calls
// `write`, a function of the nftables library. Each message contains at most elementsPerMessage
// elements.
func elements(write func(*nftables.Set, []nftables.SetElement) error, sets map[string]*nftables.Set, list []element) error {
	of := map[string][]nftables.SetElement{}
	for _, e := range list {
		one := nftables.SetElement{Key: []byte(e.key), Val: []byte(e.value)}
		if e.chain != "" {
			kind := expr.VerdictGoto
			if e.set == vipsMap || e.set == vipPortsMap || e.set == portsMap || e.set == ownPortsMap || e.set == fixedMap {
				kind = expr.VerdictJump // the packet must return for the second look-up
			}
			one.VerdictData = &expr.Verdict{Kind: kind, Chain: e.chain}
		}
		of[e.set] = append(of[e.set], one)
	}
	for name, all := range of {
		for part := range slices.Chunk(all, elementsPerMessage) {
			if err := write(sets[name], part); err != nil {
				return fmt.Errorf("change the elements of nftables set %s: %w", name, err)
			}
		}
	}
	return nil
}

// Intact reports whether the active table exists with all its chains, and whether each chain has
// the expected number of rules. It does not check the elements of sets, because the kernel sends a
// notification if another program removes an element.
func (b *Backend) Intact(context.Context) (bool, error) {
	if err := b.connect(); err != nil {
		return false, err
	}
	chains, err := b.conn.ListChainsOfTableFamily(b.ip.family)
	if err != nil {
		b.disconnect()
		return false, fmt.Errorf("list nftables chains: %w", err)
	}
	want := map[string]int{}
	fixed := b.schema()
	for _, c := range fixed.regular {
		want[c.name] = len(c.rules)
	}
	for _, c := range fixed.base {
		want[c.name] = len(c.rules)
	}
	for _, called := range []map[string]chain{b.layout.chains, b.layout.slots} {
		for name, c := range called {
			want[name] = len(b.ip.rulesOf(c))
		}
	}
	have, err := b.ns.CountRules(byte(b.ip.family), b.table.Name)
	if err != nil {
		return false, err
	}
	for _, c := range chains {
		if c.Table.Name != b.table.Name {
			continue
		}
		if n, ours := want[c.Name]; !ours || n != have[c.Name] {
			return false, nil
		}
		delete(want, c.Name)
	}
	return len(want) == 0, nil
}

// IsOwnSocket reports whether a netlink notification was caused by this backend. socket is the
// netlink port of the program that made the change.
func (b *Backend) IsOwnSocket(socket uint32) bool { return socket == b.socket.Load() }

// IsActiveTable reports whether the table with this name is the active one.
func (b *Backend) IsActiveTable(table string) bool {
	name := b.tableName.Load()
	return name != nil && *name == table
}

// Clear removes both of Warren's tables.
func (b *Backend) Clear(context.Context) error {
	if err := b.connect(); err != nil {
		return err
	}
	list, err := b.conn.ListTablesOfFamily(b.ip.family)
	if err != nil {
		return fmt.Errorf("list nftables tables: %w", err)
	}
	for _, table := range list {
		if HasTable(table.Name) {
			b.conn.DelTable(table)
		}
	}
	if b.ip == ipv4 {
		b.conn.AddTable(framesTable) // otherwise, it could not be deleted if it does not exist
		b.conn.DelTable(framesTable)
	}
	if err := b.flush(); err != nil {
		return fmt.Errorf("remove nftables tables: %w", err)
	}
	return nil
}

// Close closes the connection to the kernel. The table stays active.
func (b *Backend) Close() { b.disconnect() }

// portID returns the netlink port of a socket. The kernel identifies the socket by this number.
func portID(c *netlink.Conn) (uint32, error) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, err
	}
	var id uint32
	var failed error
	err = raw.Control(func(fd uintptr) {
		addr, err := unix.Getsockname(int(fd))
		if netlinkAddr, ok := addr.(*unix.SockaddrNetlink); ok {
			id = netlinkAddr.Pid
		}
		failed = err
	})
	return id, errors.Join(err, failed)
}

// ClearIPv6 removes Warren's tables for IPv6 from a namespace.
func ClearIPv6(ctx context.Context, ns netfilter.Namespace) error {
	b := &Backend{ip: ipv6, ns: ns}
	defer b.Close()
	return b.Clear(ctx)
}
