package state

import (
	"iter"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// nodeKind describes how the state stores nodes.
var nodeKind = &kind[*warrenv1.Node]{
	table: statev1.Table_TABLE_NODE,
	name:  "node",
	wrap: func(n *warrenv1.Node) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_Node{Node: n}}
	},
	unwrap:   (*statev1.Object).GetNode,
	validate: func(n *warrenv1.Node) error { return withoutZero(n.GetFacts().GetHostname()) },
	indexes: []func(*warrenv1.Node) []byte{
		nodeByHostname: func(n *warrenv1.Node) []byte { return keyWithID(stringKey(n.GetFacts().GetHostname()), n) },
	},
}

// nodeByHostname is the position of the index by hostname in nodeKind.indexes.
const nodeByHostname = 0

// Node returns the node with the given id.
func (s Snapshot) Node(id string) *warrenv1.Node { return nodeKind.in(s).get(id) }

// Nodes iterates over all nodes by id.
func (s Snapshot) Nodes() iter.Seq[*warrenv1.Node] { return nodeKind.in(s).all() }

// NodeCount returns the number of nodes.
func (s Snapshot) NodeCount() int { return nodeKind.in(s).size() }

// NodesByIDPrefix iterates over the nodes whose id begins with prefix.
func (s Snapshot) NodesByIDPrefix(prefix string) iter.Seq[*warrenv1.Node] {
	return nodeKind.in(s).byIDPrefix(prefix)
}

// NodesByHostname iterates by id over the nodes with the given hostname. Several nodes may have the
// same hostname.
func (s Snapshot) NodesByHostname(hostname string) iter.Seq[*warrenv1.Node] {
	return nodeKind.in(s).byKeyPrefix(nodeByHostname, stringKey(hostname))
}

// NodesInHostnameOrder iterates by hostname, and then by id, over the nodes that have a hostname.
func (s Snapshot) NodesInHostnameOrder() iter.Seq[*warrenv1.Node] {
	return nodeKind.in(s).byKey(nodeByHostname)
}

// Hostname returns the hostname of the node with the given id. It also finds removed nodes while
// the authority still has their records. It returns "" for all other nodes.
func (s Snapshot) Hostname(node string) string {
	if n := s.Node(node); n != nil {
		return n.GetFacts().GetHostname()
	}
	for _, removed := range s.Authority().GetRemoved() {
		if removed.GetName() == node {
			return removed.GetHostname()
		}
	}
	return ""
}
