package netconfig

import (
	"strings"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Hostnames returns a function that computes TaskEndpoint.hostname. The function remembers the
// template of the last task, because a complete list of endpoints is ordered by service. It is not
// safe for concurrent use.
func Hostnames(now state.Snapshot) func(*warrenv1.Task) string {
	var (
		last     *warrenv1.Task
		text     string
		arch     string
		template *specs.HostnameTemplate
	)
	return func(t *warrenv1.Task) string {
		if last == nil || last.GetServiceId() != t.GetServiceId() || last.GetRevision() != t.GetRevision() {
			last, template = t, nil
			text = now.Revision(t.GetServiceId(), t.GetRevision()).GetTask().GetContainer().GetHostname()
		}
		if text == "" {
			return ""
		}
		var node *warrenv1.NodeFacts
		if strings.Contains(text, ".Node.") {
			node = now.Node(t.GetNodeId()).GetFacts()
		}
		names := specs.Names{
			ServiceID: t.GetServiceId(), ServiceName: t.GetServiceName(), TaskID: t.GetMeta().GetId(), Slot: t.GetSlot(),
			NodeID: t.GetNodeId(), NodeHostname: node.GetHostname(), NodeArch: node.GetArch(),
		}
		if template == nil || arch != names.NodeArch {
			template, arch = new(specs.NewHostnameTemplate(text, names)), names.NodeArch
		}
		return template.Expand(names)
	}
}
