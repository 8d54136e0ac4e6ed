package machinecmd

import (
	"context"
	"errors"
	"maps"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Node contains the commands about nodes.
type Node struct {
	Ls        NodeLs        `cmd:"" aliases:"list" help:"List nodes."`
	Ps        NodePs        `cmd:"" aliases:"tasks" help:"List the tasks of nodes."`
	Inspect   NodeInspect   `cmd:"" aliases:"get" help:"Show nodes as JSON."`
	Describe  NodeDescribe  `cmd:"" help:"Show details of nodes."`
	Update    NodeUpdate    `cmd:"" aliases:"set" help:"Change a node's labels, availability or network settings."`
	Drain     NodeDrain     `cmd:"" help:"Move a node's tasks to other nodes, and give it no new tasks."`
	StopTasks NodeStopTasks `cmd:"" help:"Stop all tasks on nodes now, and give the nodes no new tasks."`
	Pause     NodePause     `cmd:"" aliases:"cordon" help:"Give nodes no new tasks. Their current tasks keep running."`
	Activate  NodeActivate  `cmd:"" aliases:"uncordon,undrain,resume" help:"Let nodes run tasks again after a drain or pause."`
	RotateKey NodeRotateKey `cmd:"" help:"Replace nodes' WireGuard keys."`
	Rm        NodeRm        `cmd:"" aliases:"remove,delete" help:"Remove nodes that are down."`
	Revoke    NodeRevoke    `cmd:"" help:"Remove stolen nodes, revoke their keys, and list passwords to change."`
}

// NodeLs is the command `node ls`.
type NodeLs struct {
	output.ListFlags `set:"columns={{.Hostname}}: {{.Status}}"`
	Filter           []string `short:"f" sep:"none" help:"Filter the list, such as role=manager. Keys: id, name (or a prefix of it), status, availability, role, label." placeholder:"KEY=VALUE"`
}

var nodes = command.Completed("node", &command.Kind[*warrenv1.NodeEntry]{
	All:  func(ctx context.Context, s *command.Session) ([]*warrenv1.NodeEntry, error) { return s.ListNodes(ctx) },
	Name: func(e *warrenv1.NodeEntry) string { return e.GetNode().GetFacts().GetHostname() },
	Filters: command.Filters[*warrenv1.NodeEntry]{
		"id": func(e *warrenv1.NodeEntry, v string) bool {
			return strings.HasPrefix(e.GetNode().GetMeta().GetId(), v)
		},
		"name": func(e *warrenv1.NodeEntry, v string) bool {
			return strings.HasPrefix(e.GetNode().GetFacts().GetHostname(), v)
		},
		"status": func(e *warrenv1.NodeEntry, v string) bool {
			return strings.EqualFold(view.NodeState(e.GetNode().GetStatus().GetState()), v)
		},
		"availability": func(e *warrenv1.NodeEntry, v string) bool {
			return strings.EqualFold(view.Availability(e.GetNode().GetSpec().GetAvailability()), v)
		},
		"role": func(e *warrenv1.NodeEntry, v string) bool { return strings.EqualFold(view.NodeRole(e.GetNode()), v) },
		"label": func(e *warrenv1.NodeEntry, v string) bool {
			return command.HasLabel(e.GetNode().GetSpec().GetLabels(), v)
		},
		"node.label": func(e *warrenv1.NodeEntry, v string) bool {
			return command.HasLabel(e.GetNode().GetSpec().GetLabels(), v)
		},
		"engine.label": func(e *warrenv1.NodeEntry, v string) bool {
			return command.HasLabel(e.GetNode().GetFacts().GetEngineLabels(), v)
		},
	},
	Words: command.FilterWords{
		"status":       command.WordsOf(warrenv1.NodeState_name, view.NodeState),
		"availability": command.WordsOf(warrenv1.NodeAvailability_name, view.Availability),
		"role":         {"manager", "worker"},
	},
})

// Help returns the text below the usage line.
func (NodeLs) Help() string {
	return "Example:\n\n    warrenctl node ls --filter label=zone=eu -o wide"
}

// Run runs the command.
func (c *NodeLs) Run(ctx context.Context, s *command.Session) error {
	entries, err := s.ListNodes(ctx)
	if err != nil {
		return err
	}
	if entries, err = nodes.Filters.Apply(entries, c.Filter, nodes.Words); err != nil {
		return err
	}
	// The managers are only additional information: if reading them fails, the nodes are still
	// shown.
	var managers []*warrenv1.Manager
	if res, err := s.Client.Cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{}); err == nil {
		managers = res.GetManagers()
	}
	s.Warn(view.CopiedNodes(entries)...)
	return c.List(s.Out, view.Nodes(entries, managers, s.Now()))
}

// NodePs is the command `node ps`.
type NodePs struct {
	Nodes []string `arg:"" name:"node" complete:"node" help:"Hostname, id or the first characters of an id."`
	lookcmd.TaskList
}

// Run runs the command.
func (c *NodePs) Run(ctx context.Context, s *command.Session) error {
	perNode, failed := command.Collect(c.Nodes, func(ref string) ([]*warrenv1.TaskEntry, error) {
		return s.ListTasks(ctx, "", ref, c.RunningOnly())
	})
	return c.Show(ctx, s, perNode, failed)
}

// NodeInspect is the command `node inspect`.
type NodeInspect struct {
	output.InspectFlags
	Nodes []string `arg:"" name:"node" complete:"node" help:"Hostname, id or the first characters of an id."`
}

// Run runs the command.
func (c *NodeInspect) Run(ctx context.Context, s *command.Session) error {
	return inspectNodes(ctx, s, c.InspectFlags, c.Nodes)
}

// NodeDescribe is the command `node describe`.
type NodeDescribe struct {
	output.DescribeFlags
	Nodes []string `arg:"" name:"node" complete:"node" help:"Hostname, id or the first characters of an id."`
}

// Run runs the command.
func (c *NodeDescribe) Run(ctx context.Context, s *command.Session) error {
	return inspectNodes(ctx, s, c.Inspect(), c.Nodes)
}

// nodeSubject is the data of templates. It embeds the node, so that templates reach the node's
// fields directly, as with Docker.
type nodeSubject struct {
	*warrenv1.Node
	Tasks    uint32
	Reserved *warrenv1.Resources
	ask      func() ([]*warrenv1.OverlayPeer, error)
}

// Peers requests the node's peers from its agent, for templates that contain {{.Peers}}.
func (n nodeSubject) Peers() ([]*warrenv1.OverlayPeer, error) { return n.ask() }

func inspectNodes(ctx context.Context, s *command.Session, f output.InspectFlags, refs []string) error {
	entries, failed := command.Collect(refs, func(ref string) (*warrenv1.NodeEntry, error) { return s.Node(ctx, ref) })
	if len(entries) == 0 {
		return failed
	}
	// Request the peers from a node's agent only if the output shows them.
	peers := map[proto.Message][]*warrenv1.OverlayPeer{}
	problems := map[proto.Message]string{}
	shown := make([]proto.Message, len(entries))
	for i, e := range entries {
		shown[i] = e
		if f.Format != "" && f.Format != "json" {
			continue
		}
		told, err := peersOf(ctx, s, e.GetNode())
		peers[e] = told
		if err != nil {
			problems[e] = strings.Join(failure.Describe(err, specflags.FlagOf), "; ")
		}
		if f.Pretty || f.Output == "pretty" {
			continue
		}
		if problems[e] != "" {
			s.Warn(problems[e] + ": peers are not shown")
		}
		with := output.With{Message: e, Key: "peers"}
		for _, p := range told {
			with.More = append(with.More, p)
		}
		shown[i] = with
	}
	err := output.Inspect(f, s.Out, shown,
		func(o proto.Message) any {
			e := o.(*warrenv1.NodeEntry)
			ask := func() ([]*warrenv1.OverlayPeer, error) { return peersOf(ctx, s, e.GetNode()) }
			return nodeSubject{e.GetNode(), e.GetTasks(), e.GetReserved(), ask}
		},
		func(o proto.Message) string {
			return view.Node(o.(*warrenv1.NodeEntry), peers[o], problems[o], s.Now())
		})
	return errors.Join(failed, err)
}

// peersOf requests the state of the connections to a node's peers from the node's agent. It does not
// contact an agent that is known to be unreachable.
func peersOf(ctx context.Context, s *command.Session, n *warrenv1.Node) ([]*warrenv1.OverlayPeer, error) {
	if now := n.GetStatus().GetState(); now != warrenv1.NodeState_NODE_STATE_READY {
		return nil, errors.New("node " + n.GetFacts().GetHostname() + " is " + view.NodeState(now))
	}
	res, err := s.Nodes.GetNodePeers(ctx, &warrenv1.GetNodePeersRequest{Ref: n.GetMeta().GetId()})
	if err != nil {
		return nil, err
	}
	return res.GetPeers(), nil
}

// updateNode reads a node, changes its spec, writes it and prints the node's name.
func updateNode(ctx context.Context, s *command.Session, ref string, change func(*warrenv1.NodeSpec)) error {
	n, err := writeNode(ctx, s, ref, nil, change)
	if err != nil {
		return err
	}
	return s.Print(n.GetFacts().GetHostname())
}

// writeNode reads a node, changes its spec and writes it. The time limit of a drain (within) is nil
// if there is none.
func writeNode(ctx context.Context, s *command.Session, ref string, within *time.Duration, change func(*warrenv1.NodeSpec)) (*warrenv1.Node, error) {
	res, err := s.ChangeNode(ctx, ref, within, change)
	s.Warn(res.GetWarnings()...)
	return res.GetNode(), err
}

// NodeUpdate is the command `node update`.
type NodeUpdate struct {
	command.Planned
	LabelAdd          []string `sep:"none" aliases:"label" short:"l" help:"Add or change a label." placeholder:"KEY=VALUE"`
	LabelRm           []string `sep:"none" help:"Remove a label." placeholder:"KEY"`
	Availability      string   `enum:"active,pause,drain,paused,cordoned,drained," default:"" help:"Whether the node gets tasks: active, pause or drain. With pause, it gets no new tasks. With drain, its tasks also move to other nodes that have room." placeholder:"WORD"`
	WireguardEndpoint *string  `name:"wireguard-endpoint" help:"Address and port where other nodes reach this node's WireGuard. Empty: use the agent's address." placeholder:"ADDRESS:PORT"`
	Ipv6Range         *string  `name:"ipv6-range" help:"Public IPv6 range for the node's tasks, such as 2001:db8:0:7::/64. Your network must route it to the node. Tasks then use their own address for outgoing connections. none removes the range." placeholder:"RANGE|none"`
	Ingress           *bool    `help:"Let these nodes receive the private keys for HTTPS. Warren's reverse proxy, warren-ingress, needs the keys. Until you set --ingress on at least one node, every node can get them. After that, only nodes with this setting can. --ingress=false removes the setting, and the node deletes the keys."`
	Force             bool     `short:"f" help:"With --ingress: continue even if HTTPS then stops on some or all ingress nodes."`
	Nodes             []string `arg:"" name:"node" complete:"node" help:"Hostname, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (NodeUpdate) Help() string {
	return "Examples:\n\n    warrenctl node update n1 --label-add zone=eu --label-rm old\n    warrenctl node update --ingress n1 n2"
}

var availabilities = map[string]warrenv1.NodeAvailability{
	"active": warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE,
	"pause":  warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE,
	"drain":  warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN,
	// Users can also type the words that `node ls` shows, and words that other tools use.
	"paused": warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE, "cordoned": warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE,
	"drained": warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN,
}

// Run runs the command.
func (c *NodeUpdate) Run(ctx context.Context, s *command.Session) error {
	edits := len(c.LabelAdd) > 0 || len(c.LabelRm) > 0 || c.Availability != "" || c.WireguardEndpoint != nil || c.Ipv6Range != nil
	if !edits && c.Ingress == nil {
		return failure.Usagef("nothing to change: give --label-add, --label-rm, --availability, --wireguard-endpoint, --ipv6-range or --ingress")
	}
	if c.Force && c.Ingress == nil {
		return failure.Usagef("--force needs --ingress")
	}
	if c.WireguardEndpoint != nil && *c.WireguardEndpoint != "" && len(c.Nodes) > 1 {
		return failure.Usagef("--wireguard-endpoint applies to one node: name only one")
	}
	if c.Ipv6Range != nil && *c.Ipv6Range != "" && *c.Ipv6Range != "none" && len(c.Nodes) > 1 {
		return failure.Usagef("--ipv6-range applies to one node: name only one")
	}
	added := map[string]string{}
	for _, l := range c.LabelAdd {
		key, value, _ := strings.Cut(l, "=")
		if key == "" {
			return failure.Usagef("--label-add: %q is not KEY=VALUE", l)
		}
		added[key] = value
	}
	if c.Ingress != nil {
		// One request for all nodes: after the first of several requests, the other nodes would
		// lose the keys for a moment.
		res, err := s.Nodes.MarkIngressNodes(ctx, &warrenv1.MarkIngressNodesRequest{Refs: c.Nodes, Remove: !*c.Ingress, Force: c.Force})
		if err != nil && (!edits || !errors.Is(err, client.ErrPlanned)) {
			return err
		}
		if !edits {
			return command.ForEach(res.GetNodes(), func(n *warrenv1.Node) error { return s.Print(n.GetFacts().GetHostname()) })
		}
	}
	return command.ForEach(c.Nodes, func(ref string) error {
		return updateNode(ctx, s, ref, func(spec *warrenv1.NodeSpec) {
			for _, key := range c.LabelRm {
				delete(spec.Labels, key)
			}
			if len(added) > 0 && spec.Labels == nil {
				spec.Labels = map[string]string{}
			}
			maps.Copy(spec.Labels, added)
			if c.Availability != "" {
				spec.Availability = availabilities[c.Availability]
				if spec.GetAvailability() != warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN {
					spec.DrainDeadline = nil
				}
			}
			if c.WireguardEndpoint != nil {
				spec.WireguardEndpoint = *c.WireguardEndpoint
			}
			if c.Ipv6Range != nil {
				spec.Ipv6Range = *c.Ipv6Range
			}
		})
	})
}

// setAvailability contains the arguments that `node pause` and `node activate` share.
type setAvailability struct {
	Nodes []string `arg:"" name:"node" complete:"node" help:"Hostname, id or the first characters of an id."`
}

func (c *setAvailability) set(ctx context.Context, s *command.Session, to warrenv1.NodeAvailability) error {
	return command.ForEach(c.Nodes, func(ref string) error {
		return updateNode(ctx, s, ref, func(spec *warrenv1.NodeSpec) { spec.Availability, spec.DrainDeadline = to, nil })
	})
}

// NodePause is the command `node pause`.
type NodePause struct{ setAvailability }

// Run runs the command.
func (c *NodePause) Run(ctx context.Context, s *command.Session) error {
	return c.set(ctx, s, warrenv1.NodeAvailability_NODE_AVAILABILITY_PAUSE)
}

// NodeActivate is the command `node activate`.
type NodeActivate struct {
	command.Planned
	setAvailability
}

// Help returns the text below the usage line.
func (NodeActivate) Help() string {
	return "Example:\n\n    warrenctl node activate n2"
}

// Run runs the command.
func (c *NodeActivate) Run(ctx context.Context, s *command.Session) error {
	return c.set(ctx, s, warrenv1.NodeAvailability_NODE_AVAILABILITY_ACTIVE)
}

// NodeRotateKey is the command `node rotate-key`.
type NodeRotateKey struct {
	Nodes []string `arg:"" name:"node" complete:"node" help:"Hostname, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (NodeRotateKey) Help() string {
	return "Returns at once; `warrenctl node describe` shows the new public key when it is in use. Connections stay open. If two nodes " +
		"change keys at the same moment, they may lose their connection for a few seconds. To avoid this, rotate one key at a time. " +
		"Warren also replaces the keys regularly; see `warrenctl cluster update --key-life`."
}

// Run runs the command.
func (c *NodeRotateKey) Run(ctx context.Context, s *command.Session) error {
	return command.ForEach(c.Nodes, func(ref string) error {
		return updateNode(ctx, s, ref, func(spec *warrenv1.NodeSpec) { spec.KeyGeneration++ })
	})
}

// NodeRm is the command `node rm`.
type NodeRm struct {
	command.Planned
	Force bool     `short:"f" help:"Remove a node even if its agent is connected or restarting, or if it has the only copy of a volume."`
	Nodes []string `arg:"" name:"node" complete:"node" help:"Hostname, id or the first characters of an id."`
}

// Help returns the text below the usage line.
func (NodeRm) Help() string {
	return "The node's tasks are replaced on other nodes, and its certificate is revoked. If several nodes have the same hostname, the command removes the one that is down. To add the machine again, run `warrenctl cluster leave --agent --force` and then `warrenctl cluster join` on it."
}

// Run runs the command.
func (c *NodeRm) Run(ctx context.Context, s *command.Session) error {
	return command.ForEach(c.Nodes, func(ref string) error {
		res, err := s.Nodes.DeleteNode(ctx, &warrenv1.DeleteNodeRequest{Ref: ref, Force: c.Force})
		if err != nil {
			return err
		}
		s.Warn(res.GetWarnings()...)
		return s.Print(res.GetNode().GetFacts().GetHostname())
	})
}
