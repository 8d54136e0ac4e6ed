package view

import (
	"cmp"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// NodeName returns the hostname of a node, or else its short id.
func NodeName(n *warrenv1.Node) string {
	return cmp.Or(n.GetFacts().GetHostname(), ShortID(n.GetMeta().GetId()))
}

// ManagerName returns the hostname of a manager, or else its short id.
func ManagerName(m *warrenv1.Manager) string {
	return cmp.Or(m.GetHostname(), ShortID(m.GetId()))
}
