package condition

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// reachCauses adds a cause if other nodes cannot reach a task, although it serves.
func (s Judge) reachCauses(all *causes, t *warrenv1.Task) {
	id := t.GetNodeId()
	if blocked := s.Node(id).GetStatus().GetOverlay().GetFirewall(); blocked != "" {
		all.add(cause{rank: surroundings, key: "firewall", objects: []string{s.NodeName(id)}, noun: "node", message: blocked})
	}
}
