package condition

import (
	"cmp"
	"fmt"

	"github.com/cuemby/warren/internal/reason"
	"github.com/cuemby/warren/internal/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// faultCauses adds the faults of a node. The first word of each key is part of the key of an alert.
func (s Judge) faultCauses(all *causes, n *warrenv1.Node) {
	if isDown(n) {
		return // the faults may have ended
	}
	name := s.NodeName(n.GetMeta().GetId())
	for _, f := range n.GetStatus().GetFaults() {
		c := cause{
			rank: surroundings, state: Degraded, at: f.GetSince().AsTime().UnixNano(),
			key: "fault", message: reason.Fault(f, specs.FileSystemOf(n, f)),
		}
		mount := texts.ShellWord(cmp.Or(f.GetMountPoint(), "/var/lib/containerd"))
		switch f.GetKind() {
		case specs.RuntimeFault:
			c.rank, c.key, c.remedy = startFailure, "runtime", runtimeRemedy(name)
		case specs.OverlayFault:
			c.rank, c.key, c.remedy = nodeDown, "overlay unreachable", s.overlayRemedy(n)
			c.message += "; requests that enter through this node fail, unless their service has a task there"
			if f.GetConfirmed() {
				c.message += "; its tasks get connections from other nodes only if their service has no other task"
			}
		case specs.DiskFault:
			c.key = "disk " + mount
			c.remedy = fmt.Sprintf("`warrenctl system df --node %[1]s` shows what uses it; `warrenctl system prune --node %[1]s` "+
				"removes unused images, and `warrenctl volume ls` lists volumes that you may not need", name)
		case specs.InodesFault:
			c.key = "inodes " + mount
			c.remedy = fmt.Sprintf("delete files: on %[1]s, `du --inodes -x %[2]s | sort -n | tail` shows the folders with the most; "+
				"`warrenctl system prune --node %[1]s` removes unused images", name, mount)
		case specs.ReadOnlyFault:
			c.rank, c.key = startFailure, "read-only "+mount
			c.remedy = fmt.Sprintf("on %s, `journalctl -k` shows the errors of the disk; repair it, and restart the machine", name)
		case specs.ClockFault:
			c.key = "clock"
			c.remedy = fmt.Sprintf("on %s, check the time with `timedatectl`, and synchronize it: `timedatectl set-ntp true`", name)
		}
		all.add(c)
	}
}

func runtimeRemedy(node string) string {
	return fmt.Sprintf("on %s, run `systemctl restart containerd`, which stops no container; `journalctl -u containerd` shows its log", node)
}

// runtimeDown reports whether containerd on a task's node does not answer. If so, it also returns this
// as the reason why the task does not start.
func (s Judge) runtimeDown(t *warrenv1.Task) (c cause, down bool) {
	f := specs.Fault(s.Node(t.GetNodeId()), specs.RuntimeFault)
	if f == nil {
		return c, false
	}
	name := s.NodeName(t.GetNodeId())
	c = s.newCause(t)
	c.rank, c.key, c.remedy = startFailure, "runtime "+name, runtimeRemedy(name)
	c.message = "waits for containerd on node " + name + ", which does not answer" + s.since(f.GetSince())
	return c, true
}
