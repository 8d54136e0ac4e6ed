package scheduler

import (
	"strings"

	"github.com/cuemby/warren/internal/manager/rules/placement"
)

// topology contains all nodes, grouped by a service's spread preferences: for example first by
// zone, then by rack.
type topology struct {
	root *domain
	// leaves contains the innermost domain of each node, and positions contains the node's index in
	// this domain. The index of both slices is node.index.
	leaves    []*domain
	positions []int
}

// domain contains the nodes that share the values of the first few preferences, for example all
// nodes in one zone.
type domain struct {
	value   string
	domains []*domain // one for each value of the next preference, ordered by their lowest node id
	byValue map[string]*domain
	nodes   []*node // set only in an innermost domain
	order   *order  // of nodes
}

// maxTopologies limits how many topologies are kept up to date. Other topologies are built when
// they are needed.
const maxTopologies = 16

// topology returns the topology for a list of spread preferences.
func (v *view) topology(spread []placement.Preference) *topology {
	var key strings.Builder
	for _, p := range spread {
		key.WriteString(p.String())
		key.WriteByte('\n')
	}
	t := v.topologies[key.String()]
	if t == nil {
		t = newTopology(v.inOrder(), spread)
		if v.topologies == nil || len(v.topologies) >= maxTopologies {
			v.topologies = map[string]*topology{}
		}
		v.topologies[key.String()] = t
	}
	return t
}

// newTopology builds the topology of all nodes.
func newTopology(all *order, spread []placement.Preference) *topology {
	t := &topology{root: &domain{}}
	for _, n := range all.nodes {
		r := t.root
		for _, p := range spread {
			r = r.child(p.Of(n.object))
		}
		t.leaves = append(t.leaves, r)
		t.positions = append(t.positions, len(r.nodes))
		r.nodes = append(r.nodes, n)
	}
	if len(spread) == 0 {
		t.root.order = all
		return t
	}
	for _, r := range t.leaves {
		if r.order == nil {
			r.order = newOrder(r.nodes)
		}
	}
	return t
}

// child returns the domain inside r whose nodes have this value for the next preference. It creates
// the domain if necessary.
func (r *domain) child(value string) *domain {
	inner := r.byValue[value]
	if inner == nil {
		inner = &domain{value: value}
		if r.byValue == nil {
			r.byValue = map[string]*domain{}
		}
		r.byValue[value] = inner
		r.domains = append(r.domains, inner)
	}
	return inner
}
