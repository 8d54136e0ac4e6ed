package rules

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/overlay/rules/traffic"
)

// repairLimit is the longest time that a test waits for a repair. A repair runs iptables about a
// dozen times. Each run takes some milliseconds, but seconds on an overloaded machine.
const repairLimit = 30 * time.Second

func TestDeletedPacketRulesRestored(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		s := service("one", vip1, bAddr)
		s.Published = published(8080, 80, traffic.TCP)
		w.replace(s)
		w.node.run(w.variant.program, "-P", "FORWARD", "DROP")
		want := w.dumpRules(w.node)
		restored := make(chan struct{}, 16)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- w.rules.Watch(ctx, func() { restored <- struct{}{} }) }()
		defer func() {
			cancel()
			<-ended
		}()

		program, table := w.variant.program, ""
		if w.variant.backend == Nftables {
			text := w.node.run("nft", "list", "tables", "ip")
			table = regexp.MustCompile(`warren-[ab]`).FindString(text)
		}
		attacks := [][]string{
			{program, "-F"},
			{program, "-F", "FORWARD"},
			deleteChains(program),
			{program, "-D", "WARREN-FORWARD", "2"},
		}
		if w.variant.backend == Nftables {
			attacks = append(attacks,
				[]string{"nft", "delete table ip " + table},
				[]string{"nft", "flush chain ip warren-a prerouting; flush chain ip warren-b prerouting"},
				[]string{"nft", "flush map ip warren-a vips; flush map ip warren-b vips"})
		} else {
			attacks = append(attacks,
				[]string{program, "-t", "nat", "-F"},
				deleteChains(program+" -t nat"),
				[]string{program, "-t", "nat", "-F", "WARREN-VIPS"})
		}
		if w.variant.ipv6 {
			attacks = append(attacks,
				[]string{w.variant.programIPv6(), "-F"},
				[]string{"nft", "delete table ip6 " + table},
				[]string{"nft", "flush map ip6 warren-a vips; flush map ip6 warren-b vips"})
		}
		if program == "iptables-nft" {
			attacks = append(attacks, []string{"nft", "flush ruleset"})
		}
		for _, attack := range attacks {
			if attack[0] == "nft" {
				// The command must damage the active table. The name of this table may have changed, because
				// Watch may have repaired the previous damage in two steps. So the command tries both names.
				one := regexp.MustCompile(`;.*`).ReplaceAllString(attack[1], "")
				either := regexp.MustCompile(`warren-[ab]`)
				attack = []string{"sh", "-c", "nft " + either.ReplaceAllString(one, "warren-a") + " || nft " + either.ReplaceAllString(one, "warren-b") +
					" || nft " + either.ReplaceAllString(one, "warren-a")}
			}
			w.node.run(attack...)
			select {
			case <-restored:
			case <-time.After(repairLimit):
				t.Fatalf("%v: not restored:\n%s", attack, w.dumpRules(w.node))
			}
			if strings.Contains(attack[len(attack)-1], "flush ruleset") {
				w.node.run(program, "-P", "FORWARD", "DROP")
			}
			anyTable := strings.NewReplacer("warren-b", "warren-a")
			if now := anyTable.Replace(w.dumpRules(w.node)); !sameLines(now, anyTable.Replace(want)) {
				// The options -F and -X of iptables are separate changes, so Watch may repair the rules once
				// after each of them.
				select {
				case <-restored:
				case <-time.After(waitLimit):
				}
				if now := anyTable.Replace(w.dumpRules(w.node)); !sameLines(now, anyTable.Replace(want)) {
					t.Errorf("%v: restored to\n%s\nwant\n%s", attack, now, want)
				}
			}
			w.a.reaches("tcp4", vip1+":80", aAddr, "b")
			w.outside.reaches("tcp4", nodeAddr+":8080", outsideAddr, "b")
			for len(restored) > 0 {
				<-restored
			}
		}
	})
}

// deleteChains returns a command that empties and deletes all chains. These are two steps, and Watch may
// use the chains again in between. Then the second step fails, but only with one of these errors.
func deleteChains(iptables string) []string {
	return []string{"sh", "-c", iptables + " -F && { said=$(" + iptables + " -X 2>&1) || " +
		`echo "$said" | grep -E 'resource busy|Too many links|not empty'; }`}
}

// sameLines reports whether two texts have the same lines in any order. The order does not matter,
// because the kernel lists maps and tables in any order.
func sameLines(a, b string) bool {
	left := map[string]int{}
	for line := range strings.Lines(a) {
		left[strings.TrimSpace(line)]++
	}
	for line := range strings.Lines(b) {
		left[strings.TrimSpace(line)]--
	}
	for _, n := range left {
		if n != 0 {
			return false
		}
	}
	return true
}

func TestWatchReportsRulesOfOtherPrograms(t *testing.T) {
	needsRoot(t)
	t.Parallel()
	w := newWorld(t, variant{"", Nftables, "iptables-nft", false})
	foreign, ready := make(chan struct{}, 16), make(chan struct{}, 16)
	w.rules.foreign = func() { foreign <- struct{}{} }
	w.replace()
	w.node.run("iptables-nft", "-F", "FORWARD") // Watch repairs this when it is ready
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- w.rules.Watch(ctx, func() { ready <- struct{}{} }) }()
	<-ready
	w.node.run("nft", "add table inet guard; add chain inet guard in")
	select {
	case <-foreign:
	case <-time.After(waitLimit):
		t.Error("got no report of a new chain")
	}
	cancel()
	<-ended
}

func TestRuleNotificationOfOtherProgramDetected(t *testing.T) {
	const rule, chain, element = unix.NFT_MSG_NEWRULE, unix.NFT_MSG_DELCHAIN, unix.NFT_MSG_NEWSETELEM
	for _, c := range []struct {
		kind        uint16
		name        uint16 // the attribute with the chain's name
		table, text string
		want        bool
	}{
		{rule, unix.NFTA_RULE_CHAIN, "filter", "INPUT", true},
		{chain, unix.NFTA_CHAIN_NAME, "guard", "in", true},
		{rule, unix.NFTA_RULE_CHAIN, "warren-a", "forward", false},
		{chain, unix.NFTA_CHAIN_NAME, "filter", "WARREN-FORWARD", false},
		{element, unix.NFTA_SET_ELEM_LIST_SET, "guard", "blocked", false},
	} {
		attributes, err := netlink.MarshalAttributes([]netlink.Attribute{
			{Type: unix.NFTA_TABLE_NAME, Data: append([]byte(c.table), 0)}, {Type: c.name, Data: append([]byte(c.text), 0)},
		})
		if err != nil {
			t.Fatal(err)
		}
		m := netlink.Message{Header: netlink.Header{Type: netlink.HeaderType(unix.NFNL_SUBSYS_NFTABLES<<8 | c.kind)}, Data: append(make([]byte, 4), attributes...)}
		if got := isForeign(m); got != c.want {
			t.Errorf("message %d about %s in table %s: got %t, want %t", c.kind, c.text, c.table, got, c.want)
		}
	}
}

func TestWatchIgnoresOwnRuleChanges(t *testing.T) {
	onEveryVariant(t, func(t *testing.T, w *world) {
		services := 300 // their elements need several transactions
		if w.variant.backend == IPTables {
			services = 100
		}
		set := manyServices(w.nodeConfig, services)
		w.node.must(w.rules.Replace(t.Context(), set))
		restored := make(chan struct{}, 16)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- w.rules.Watch(ctx, func() { restored <- struct{}{} }) }()
		for i := range 3 {
			w.node.must(w.rules.Replace(t.Context(), set))
			w.node.must(w.rules.Apply(t.Context(), traffic.Change{Services: []traffic.Service{service("one", vip1, addrs(aAddr, bAddr)[i%2].String())}}))
		}
		w.node.run(w.variant.program, "-F", "FORWARD") // this notification arrives after all others
		<-restored
		cancel()
		<-ended
		if len(restored) > 0 {
			t.Errorf("got %d more repairs, want 1 in all", len(restored))
		}
	})
}
