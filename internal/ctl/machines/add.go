package machines

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// tokenLife limits how long the token for a machine is valid, if the machine fails to join.
const tokenLife = time.Hour

// Addition contains the arguments of `machine add`.
type Addition struct {
	Machines         []string // targets of ssh
	DryRun           bool
	Source           Source
	Manager, Ingress bool // what the machines run besides an agent
}

// Run installs Warren on the machines, and adds them to the cluster.
func (c *Addition) Run(ctx context.Context, s *Session) error {
	res, err := s.Client.Cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	if err := s.RequireAdmin(ctx, "add machines"); err != nil {
		return err
	}
	network := res.GetCluster().GetSpec().GetNetwork()
	ranges, err := parseRanges(network.GetNodeRange(), network.GetVipRange())
	if err != nil {
		return err
	}
	from, err := OpenSupply(ctx, c.Source, version.Version)
	if err != nil {
		return err
	}
	defer from.Close()
	group, err := s.open(ctx, c.Machines, c.DryRun)
	if err != nil {
		return err
	}
	defer group.Close()
	wanted := func(*Machine) []string { return packagesFor(c.Manager, c.Ingress) }
	err = group.refuse(ctx, s, Wishes{
		Packages: wanted, Ranges: ranges, Cluster: res.GetCluster().GetMeta().GetId(), WireguardPort: network.GetWireguardPort(),
	}, from.addsRepository(res))
	if err != nil {
		return err
	}
	if err := from.prepare(s, res, group.Machines, wanted); err != nil {
		return err
	}
	if err := c.add(ctx, s, group, res.GetManagers(), func(m *Machine) error { return m.Install(ctx, from.Packages, wanted(m)) }); err != nil {
		return err
	}
	from.Remember(ctx, s, res.GetCluster().GetSpec(), group.plan, SSHTargets(group.Machines))
	if c.DryRun {
		return group.printPlan(s)
	}
	return inTurn(group.Machines, func(m *Machine) error { return s.Out.Println(m.Hostname) })
}

// add installs the packages, and lets the machines join.
func (c *Addition) add(ctx context.Context, s *Session, group *remote, managers []*warrenv1.Manager, install func(*Machine) error) error {
	defer group.begin(s)()
	if err := group.each(group.Machines, install); err != nil {
		return err
	}
	join := func(m *Machine) error { return c.join(ctx, s, group, managers, m) }
	if !c.Manager {
		return group.each(group.Machines, join)
	}
	// Managers join one after another, because each of them must receive the state and then gets a
	// vote.
	for i := range group.Machines {
		if err := group.each(group.Machines[i:i+1], join); err != nil {
			return err
		}
	}
	return nil
}

func (c *Addition) join(ctx context.Context, s *Session, group *remote, managers []*warrenv1.Manager, m *Machine) error {
	if manager := c.Manager && m.Manager == nil; manager || m.Agent == nil {
		token, err := c.token(ctx, s, group.plan, managers, manager)
		if err != nil {
			return err
		}
		if err := m.Join(ctx, token, manager); err != nil {
			return err
		}
	}
	if c.Ingress {
		if err := c.mark(ctx, s, group.plan, m.Hostname); err != nil {
			return err
		}
	}
	group.done(m, roleOf(c.Manager || m.Manager != nil))
	return nil
}

// token returns a new join token for one machine. In a dry run, it adds the command that prints one
// to the plan.
func (c *Addition) token(ctx context.Context, s *Session, plan *Plan, managers []*warrenv1.Manager, manager bool) (*Token, error) {
	role, name := warrenv1.Role_ROLE_AGENT, "worker"
	if manager {
		role, name = warrenv1.Role_ROLE_MANAGER, "manager"
	}
	if plan != nil {
		plan.Here("print a join token, with which one machine can join within an hour", "warrenctl cluster join-token --once --ttl 1h --quiet "+name)
		token := &Token{}
		for _, m := range managers {
			token.Managers = append(token.Managers, m.GetAddr())
		}
		return token, nil
	}
	created, err := s.Members.CreateJoinToken(ctx, &warrenv1.CreateJoinTokenRequest{Role: role, Ttl: durationpb.New(tokenLife)})
	return &Token{Token: created.GetToken(), Managers: created.GetManagers()}, err
}

// mark lets the node have the keys of routes, if only marked nodes have them.
func (c *Addition) mark(ctx context.Context, s *Session, plan *Plan, node string) error {
	nodes, err := s.Nodes.ListNodes(ctx, &warrenv1.ListNodesRequest{})
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(nodes.GetNodes(), func(e *warrenv1.NodeEntry) bool {
		return e.GetIngress() != warrenv1.IngressMark_INGRESS_MARK_UNSPECIFIED
	}) {
		return nil
	}
	if plan != nil {
		plan.Here("let the node have the keys of routes", "warrenctl node update --ingress "+texts.ShellWord(node))
		return nil
	}
	_, err = s.Nodes.MarkIngressNodes(ctx, &warrenv1.MarkIngressNodesRequest{Refs: []string{node}})
	return err
}
