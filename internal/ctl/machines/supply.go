package machines

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// rememberTimeout limits the calls that store the source of the packages. After `cluster create`, they
// are the first calls from this computer, so a firewall may drop them.
const rememberTimeout = 20 * time.Second

// Supply is where a command gets Warren's packages from: the source that the user has given, or else
// the one that the cluster remembers.
type Supply struct {
	flags    Source
	Given    bool // the user has given a source
	Packages Packages
	Source   *warrenv1.PackageSource // nil for the repositories that the machines already use
	// Everywhere is set when the command has given the source to all machines of the cluster.
	Everywhere bool
}

// OpenSupply opens the source that the flags name. `release` is the version for the source "release".
func OpenSupply(ctx context.Context, flags Source, release string) (*Supply, error) {
	packages, err := flags.Open(ctx, release)
	if err != nil {
		return nil, err
	}
	p := &Supply{flags: flags, Given: flags.Packages != "", Packages: packages}
	if p.Source, err = Describe(packages); err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Close deletes temporary files on this computer.
func (p *Supply) Close() { _ = p.Packages.Close() } // at worst, temporary files stay

// Recall opens the source that the cluster remembers, unless the user has given one. It warns of
// packages in a folder that cannot be verified.
func (p *Supply) Recall(s *Session, remembered *warrenv1.PackageSource, release string) error {
	if !p.Given && remembered != nil {
		packages, err := Reopen(remembered, release)
		if err != nil {
			return fmt.Errorf("the cluster gets its packages from %s, but %s: give a source with --packages, such as `--packages dist` after `make packages`",
				view.PackageSource(remembered), err.Error())
		}
		p.Packages, p.Source = packages, remembered
		s.Err.Printf("The packages come from %s.", view.PackageSource(remembered))
	}
	if f, ok := p.Packages.(folder); ok {
		unlisted, _ := f.verify() // opening the folder has reported errors
		for _, name := range unlisted {
			s.Warn(name + " cannot be verified: the folder's SHA256SUMS has no digest for it")
		}
	}
	return nil
}

// addsRepository reports whether machines will get another package repository. `cluster` is nil if it
// does not exist yet.
func (p *Supply) addsRepository(cluster *warrenv1.GetClusterResponse) bool {
	if p.Given {
		return p.Source.GetRepository() != nil
	}
	return cluster.GetCluster().GetSpec().GetPackages().GetRepository() != nil
}

// prepare chooses the source for the packages that machines lack, and checks that a folder contains
// them in the version of the cluster. `cluster` is nil if it does not exist yet.
func (p *Supply) prepare(s *Session, cluster *warrenv1.GetClusterResponse, group []*Machine, wanted func(*Machine) []string) error {
	if !slices.ContainsFunc(group, func(m *Machine) bool { return len(m.Missing(wanted(m))) > 0 }) {
		return nil
	}
	running := ""
	for _, m := range cluster.GetManagers() {
		if m.GetLeader() || running == "" {
			running = m.GetVersion()
		}
	}
	if err := p.Recall(s, cluster.GetCluster().GetSpec().GetPackages(), running); err != nil {
		return fmt.Errorf("nothing was changed: %w", err)
	}
	other := ""
	for _, m := range group {
		versions, err := Versions(p.Packages, m, m.Missing(wanted(m)))
		if err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		if i := slices.IndexFunc(versions, func(v string) bool { return v != running }); i >= 0 && running != "" {
			other = versions[i]
		}
	}
	if other == "" {
		return nil
	}
	differs := fmt.Sprintf("%s has version %s, and the cluster runs %s", view.PackageSource(p.Source), version.Display(other), version.Display(running))
	if !p.Given {
		return fmt.Errorf("nothing was changed: %s: give --packages with a folder that has version %s, or, if the folder is newer, run `warrenctl cluster upgrade` first", differs, version.Display(running))
	}
	s.Warn(differs + ": afterwards, run `warrenctl cluster upgrade` with the newer one")
	return nil
}

// SSHTargets returns how ssh has reached the machines, by their hostnames.
func SSHTargets(group []*Machine) map[string]string {
	targets := map[string]string{}
	for _, m := range group {
		if IsPlainTarget(m.Target) {
			targets[m.Hostname] = m.Target
		}
	}
	return targets
}

// Apply replaces the source in spec if the user has given one. It also adds the targets, for upgrades
// that need SSH.
func (p *Supply) Apply(spec *warrenv1.ClusterSpec, targets map[string]string) {
	all := maps.Collect(maps.All(spec.GetPackages().GetSshTargets()))
	maps.Copy(all, targets)
	before := spec.GetPackages().GetRepository()
	if p.Given {
		spec.Packages = proto.CloneOf(p.Source)
	}
	if spec.GetPackages() != nil {
		spec.Packages.SshTargets = all
	}
	if r := spec.GetPackages().GetRepository(); r != nil {
		same := func(other *warrenv1.PackageRepository) bool {
			return r.GetUrl() == other.GetUrl() && r.GetKey() == other.GetKey()
		}
		r.InUse = before.GetInUse() && same(before) || p.Everywhere && same(p.Source.GetRepository())
	}
}

// Remember stores the source and the targets of ssh in the cluster, whose spec was `before`. The
// machines are complete by now, so a failure is only a warning.
func (p *Supply) Remember(ctx context.Context, s *Session, before *warrenv1.ClusterSpec, plan *Plan, targets map[string]string) {
	after := &warrenv1.ClusterSpec{Packages: proto.CloneOf(before.GetPackages())}
	if plan != nil {
		targets = nil // no command stores them alone
	}
	p.Apply(after, targets)
	if proto.Equal(before.GetPackages(), after.GetPackages()) {
		return
	}
	if plan != nil {
		command := "warrenctl cluster update --packages " + texts.ShellWord(p.flags.Packages)
		if p.flags.PackagesKey != "" {
			command += " --packages-key " + texts.ShellWord(p.flags.PackagesKey)
		}
		plan.Here("let the cluster remember where its packages come from", command)
		return
	}
	ctx, cancel := context.WithTimeout(ctx, rememberTimeout)
	defer cancel()
	if err := client.Retry(func() error { return p.store(ctx, s, targets) }); err != nil {
		s.Warn("the cluster does not remember where its packages come from: " + err.Error() + ": when `warrenctl cluster info` works, run this command again")
	}
}

// store writes the source and the targets. It drops the targets of machines that have left.
func (p *Supply) store(ctx context.Context, s *Session, targets map[string]string) error {
	res, err := s.Client.Cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	nodes, err := s.ListNodes(ctx)
	if err != nil {
		return err
	}
	members := map[string]bool{}
	for _, e := range nodes {
		members[view.NodeName(e.GetNode())] = true
	}
	for _, m := range res.GetManagers() {
		members[view.ManagerName(m)] = true
	}
	spec := proto.CloneOf(res.GetCluster().GetSpec())
	maps.DeleteFunc(spec.GetPackages().GetSshTargets(), func(hostname, _ string) bool { return !members[hostname] })
	p.Apply(spec, targets)
	_, err = s.Client.Cluster.UpdateCluster(ctx, &warrenv1.UpdateClusterRequest{Spec: spec, Version: res.GetCluster().GetMeta().GetVersion()})
	return err
}
