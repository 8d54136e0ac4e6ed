package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/ctl/output"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Check is the result of `network check`, with a row for each node that sent pings.
type Check []*warrenv1.CheckNetworkResponse

// widestMatrix is the largest number of nodes in a matrix. For more nodes, only pairs with a broken
// connection or with loss are listed.
const widestMatrix = 16

// NewCheck sorts the rows, and the pings in them, by the names of the nodes.
func NewCheck(rows []*warrenv1.CheckNetworkResponse) Check {
	c := Check(slices.Clone(rows))
	slices.SortFunc(c, func(a, b *warrenv1.CheckNetworkResponse) int {
		return cmp.Or(strings.Compare(a.GetHostname(), b.GetHostname()), strings.Compare(a.GetNodeId(), b.GetNodeId()))
	})
	for _, row := range c {
		slices.SortFunc(row.GetPings(), func(a, b *warrenv1.Ping) int {
			return cmp.Or(strings.Compare(a.GetHostname(), b.GetHostname()), strings.Compare(a.GetNodeId(), b.GetNodeId()))
		})
	}
	return c
}

// lost reports whether all pings were lost, or no ping could be sent.
func lost(p *warrenv1.Ping) bool {
	return p.GetError() != "" || p.GetReceived() == 0
}

func percentLost(p *warrenv1.Ping) int {
	if p.GetSent() == 0 {
		return 100
	}
	return 100 - int(100*min(p.GetReceived(), p.GetSent())/p.GetSent())
}

// This function returns the problem of the connection between two nodes; empty if there is none.
func why(row *warrenv1.CheckNetworkResponse, p *warrenv1.Ping) string {
	if !lost(p) {
		return ""
	}
	return cmp.Or(row.GetError(), p.GetError(), fmt.Sprintf("all of %s lost", count(int(p.GetSent()), "ping", "pings")))
}

// Holes returns a text about each connection between two nodes that does not work. A node whose
// agent did not answer is listed once, not once for each other node.
func (c Check) Holes() []string {
	var said []string
	for _, row := range c {
		from := nodeName(row.GetHostname(), row.GetNodeId())
		if row.GetError() != "" {
			said = append(said, from+" sent no pings: "+row.GetError())
			continue
		}
		for _, p := range row.GetPings() {
			if lost(p) {
				said = append(said, fmt.Sprintf("%s does not reach %s: %s", from, nodeName(p.GetHostname(), p.GetNodeId()), why(row, p)))
			}
		}
	}
	return said
}

// Firewalls returns a text about each firewall on a node that blocks the overlay.
func (c Check) Firewalls() []string {
	var blocked []string
	for _, row := range c {
		if row.GetFirewall() != "" {
			blocked = append(blocked, nodeName(row.GetHostname(), row.GetNodeId())+": "+row.GetFirewall())
		}
	}
	return blocked
}

// ClientProblems returns a text about each node that does not keep the addresses of clients.
func (c Check) ClientProblems() []string {
	var said []string
	for _, row := range c {
		if row.GetClientProblem() != "" {
			said = append(said, nodeName(row.GetHostname(), row.GetNodeId())+": tasks see the address of a node instead of the client's if the client connects to another node: "+row.GetClientProblem())
		}
	}
	return said
}

// IPv6Problems returns a text about each node that cannot use IPv6, or only in part.
func (c Check) IPv6Problems() []string {
	var said []string
	for _, row := range c {
		if row.GetIpv6Problem() != "" {
			said = append(said, nodeName(row.GetHostname(), row.GetNodeId())+": IPv6: "+row.GetIpv6Problem())
		}
	}
	return said
}

// small reports whether a network between two nodes drops large packets that the overlay would
// send.
func small(p *warrenv1.Ping) bool { return p.GetMtu() > 0 && p.GetMtu() < p.GetLinkMtu() }

// maxSmallPaths is the largest number of paths that SmallPaths names.
const maxSmallPaths = 10

// SmallPaths returns the names of the paths on which large packets are lost.
func (c Check) SmallPaths() []string {
	var said []string
	more := 0
	for _, row := range c {
		for _, p := range row.GetPings() {
			switch {
			case !small(p):
			case len(said) == maxSmallPaths:
				more++
			default:
				said = append(said, fmt.Sprintf("%s to %s: a network on the way drops packets of more than %d bytes (the MTU of the overlay is %d); Warren keeps the packets there below this size",
					nodeName(row.GetHostname(), row.GetNodeId()), nodeName(p.GetHostname(), p.GetNodeId()), p.GetMtu(), p.GetLinkMtu()))
			}
		}
	}
	if more > 0 {
		said = append(said, fmt.Sprintf("the same on %s: see `warrenctl network check -o wide`", count(more, "other way", "other ways")))
	}
	return said
}

func nodeName(hostname, id string) string { return cmp.Or(hostname, ShortID(id)) }

// Summary returns the result in one line.
func (c Check) Summary() string {
	pairs, whole, lossy, narrow := 0, 0, 0, 0
	var total time.Duration
	var slowest *warrenv1.Ping
	from := ""
	for _, row := range c {
		for _, p := range row.GetPings() {
			if pairs++; lost(p) {
				continue
			}
			if whole++; percentLost(p) > 0 {
				lossy++
			}
			if small(p) {
				narrow++
			}
			total += p.GetAverage().AsDuration()
			if slowest == nil || p.GetAverage().AsDuration() > slowest.GetAverage().AsDuration() {
				slowest, from = p, nodeName(row.GetHostname(), row.GetNodeId())
			}
		}
	}
	if pairs == 0 {
		return fmt.Sprintf("%s: there is nothing to ping.", count(len(c), "node", "nodes"))
	}
	said := fmt.Sprintf("%s, %s: ", count(len(c), "node", "nodes"), count(pairs, "way", "ways"))
	if whole == pairs {
		said += "no holes"
	} else {
		said += count(pairs-whole, "hole", "holes")
	}
	if lossy > 0 {
		said += fmt.Sprintf(", loss on %d", lossy)
	}
	if narrow > 0 {
		said += fmt.Sprintf(", a small MTU on %d", narrow)
	}
	if whole > 0 {
		said += fmt.Sprintf("; %s on average, slowest %s from %s to %s", latency(durationpb.New(total/time.Duration(whole))),
			latency(slowest.GetAverage()), from, nodeName(slowest.GetHostname(), slowest.GetNodeId()))
	}
	return said + "."
}

// Matrix returns a table with a row and a column for each node. For many nodes, it lists the pairs
// with a problem.
func (c Check) Matrix() *output.Table {
	names, ids := map[string]string{}, []string{}
	know := func(id, hostname string) {
		if _, known := names[id]; !known {
			names[id] = nodeName(hostname, id)
			ids = append(ids, id)
		}
	}
	for _, row := range c {
		know(row.GetNodeId(), row.GetHostname())
		for _, p := range row.GetPings() {
			know(p.GetNodeId(), p.GetHostname())
		}
	}
	if len(ids) > widestMatrix {
		return c.pairs(func(p *warrenv1.Ping) bool { return lost(p) || percentLost(p) > 0 || small(p) })
	}
	slices.SortFunc(ids, func(a, b string) int { return cmp.Or(strings.Compare(names[a], names[b]), strings.Compare(a, b)) })
	t := &output.Table{Columns: []output.Column{{Title: "FROM \\ TO", Key: "From"}}}
	for _, id := range ids {
		t.Columns = append(t.Columns, output.Column{Title: names[id], Key: id})
	}
	for _, row := range c {
		cells := []output.Cell{cell(names[row.GetNodeId()])}
		for _, id := range ids {
			at := slices.IndexFunc(row.GetPings(), func(p *warrenv1.Ping) bool { return p.GetNodeId() == id })
			switch {
			case id == row.GetNodeId():
				cells = append(cells, output.Cell{Text: "-", Colour: output.Faint})
			case row.GetError() != "":
				cells = append(cells, output.Cell{Text: "?", Colour: output.Bad})
			case at < 0: // this pair was not requested
				cells = append(cells, output.Cell{})
			default:
				cells = append(cells, pinged(row.GetPings()[at]))
			}
		}
		t.Rows = append(t.Rows, output.Row{ID: row.GetNodeId(), Name: row.GetHostname(), Object: row, Cells: cells})
	}
	return t
}

func pinged(p *warrenv1.Ping) output.Cell {
	switch {
	case lost(p):
		return output.Cell{Text: "HOLE", Colour: output.Bad}
	case percentLost(p) > 0:
		return output.Cell{Text: fmt.Sprintf("%s %d%% lost", latency(p.GetAverage()), percentLost(p)), Colour: output.Warning}
	case small(p):
		return output.Cell{Text: fmt.Sprintf("%s MTU %d", latency(p.GetAverage()), p.GetMtu()), Colour: output.Warning}
	}
	return output.Cell{Text: latency(p.GetAverage()), Colour: output.Good}
}

// Pairs returns a table with a row for each pair of nodes.
func (c Check) Pairs() *output.Table {
	return c.pairs(func(*warrenv1.Ping) bool { return true })
}

func (c Check) pairs(show func(*warrenv1.Ping) bool) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "FROM", Key: "From"}, {Title: "TO", Key: "To"}, {Title: "ADDRESS", Key: "Address"}, {Title: "SENT", Key: "Sent"},
		{Title: "LOST", Key: "Lost"}, {Title: "MIN", Key: "Min"}, {Title: "AVERAGE", Key: "Average"}, {Title: "MAX", Key: "Max"},
		{Title: "MTU", Key: "MTU"},
		{Title: "ERROR", Key: "Error", Elastic: true},
	}}
	for _, row := range c {
		for _, p := range row.GetPings() {
			if !show(p) {
				continue
			}
			cells := []output.Cell{
				cell(nodeName(row.GetHostname(), row.GetNodeId())), cell(nodeName(p.GetHostname(), p.GetNodeId())), cell(p.GetAddress()),
				number(p.GetSent()), {Text: fmt.Sprintf("%d%%", percentLost(p)), Colour: lossColour(p)},
			}
			for _, d := range []*durationpb.Duration{p.GetMin(), p.GetAverage(), p.GetMax()} {
				if d == nil {
					cells = append(cells, output.Cell{})
				} else {
					cells = append(cells, cell(latency(d)))
				}
			}
			t.Rows = append(t.Rows, output.Row{ID: row.GetNodeId(), Name: row.GetHostname(), Object: row, Cells: append(cells, mtuCell(p), cell(why(row, p)))})
		}
	}
	return t
}

func mtuCell(p *warrenv1.Ping) output.Cell {
	switch {
	case p.GetMtu() == 0:
		return output.Cell{}
	case small(p):
		return output.Cell{Text: fmt.Sprintf("%d of %d", p.GetMtu(), p.GetLinkMtu()), Colour: output.Warning}
	}
	return number(p.GetMtu())
}

func lossColour(p *warrenv1.Ping) output.Colour {
	switch {
	case lost(p):
		return output.Bad
	case percentLost(p) > 0:
		return output.Warning
	}
	return output.Good
}

// Rows returns a table for machine-readable output. It has no columns, and one object for each
// node.
func (c Check) Rows() *output.Table {
	t := &output.Table{}
	for _, row := range c {
		t.Rows = append(t.Rows, output.Row{ID: row.GetNodeId(), Name: row.GetHostname(), Object: row})
	}
	return t
}
