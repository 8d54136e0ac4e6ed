package upgrade

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/machines"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/ospackages"
	"github.com/cuemby/warren/internal/trust/pki"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// recall opens the source that the cluster remembers. A repository that all machines already use needs
// nothing from this computer.
func (u *upgrade) recall() error {
	switch r := u.spec.GetPackages().GetRepository(); {
	case r.GetInUse():
		return nil
	case r != nil && u.DryRun && !u.from.Given:
		return failure.Usagef("not all machines use the repository %s yet, so --dry-run cannot read its versions: "+
			"run the command without --dry-run and --yes, which adds the repository over SSH, shows the plan, and asks before it installs anything", r.GetUrl())
	}
	err := u.from.Recall(u.Session, u.spec.GetPackages(), u.release())
	switch {
	case err == nil:
		return nil
	case u.OS: // the updates of the systems do not depend on it
		u.Warn("Warren itself is upgraded only from the machines' repositories: " + err.Error())
		return nil
	}
	return fmt.Errorf("nothing was changed: %w", err)
}

// checkFolder refuses a folder whose packages do not have the chosen version, or would be a downgrade
// that the user has not asked for. Machines also offer their installed versions, so the chosen version
// need not be that of the folder.
func (u *upgrade) checkFolder() error {
	if u.from.Source.GetFolder() == nil || !u.from.Given && (u.OS || u.Version != "") && len(u.plan()) == 0 {
		return nil
	}
	dotted := strings.NewReplacer("-", ".").Replace // the names of published files have 1.4.2.rc.1
	for _, t := range u.targets {
		versions, err := machines.Versions(u.from.Packages, t.over, t.over.Installed())
		if err != nil {
			return err
		}
		for _, v := range versions {
			if dotted(v) != dotted(ospackages.ProgramVersion(u.version)) || u.older && u.Version == "" {
				return failure.Usagef("nothing was changed: %s has version %s, which is not the newest or the requested one: "+
					"give --packages with another folder, also to continue an interrupted upgrade, or run `warrenctl cluster upgrade %[2]s` with this folder",
					view.PackageSource(u.from.Source), version.Display(v))
			}
		}
	}
	return nil
}

// remember lets the cluster remember the source and the targets of ssh that have just worked.
func (u *upgrade) remember(ctx context.Context) {
	var targets map[string]string
	if u.group != nil {
		targets = machines.SSHTargets(u.group.Machines)
	}
	u.from.Everywhere = u.complete
	u.from.Remember(ctx, u.Session, u.spec, nil, targets)
}

// connect opens connections to the machines whose agents cannot upgrade them. If packages come from
// somewhere else than the machines' repositories, or a manager is too old to pass the steps to agents,
// these are all machines.
func (u *upgrade) connect(ctx context.Context, cluster string) error {
	var need []*machine
	var unreached, ssh []string
	oldManager := slices.ContainsFunc(u.targets, func(t *machine) bool {
		return slices.Contains([]string{"v0.1.0", "v0.2.0"}, version.Display(t.manager.GetVersion()))
	})
	for _, t := range u.targets {
		if u.from.Source == nil && !oldManager && slices.Contains(t.node.GetFacts().GetFeatures(), warrenv1.AgentFeature_AGENT_FEATURE_UPGRADES) {
			continue
		}
		if err := checkReported(u.SSH, t.name, t.address()); err != nil {
			return err
		}
		target, ok := u.sshTarget(t)
		if !ok {
			unreached = append(unreached, t.name)
		}
		need, ssh = append(need, t), append(ssh, target)
	}
	switch names := strings.Join(unreached, ", "); {
	case len(need) == 0:
		return nil
	case names != "" && u.from.Source.GetRepository() != nil:
		return failure.Usagef("nothing was changed: the repository must be added to these machines over SSH: %s: give --ssh root@{hostname}, or --packages repositories if you have added it yourself", names)
	case names != "" && u.from.Source != nil:
		return failure.Usagef("nothing was changed: the packages must reach these machines over SSH: %s: give --ssh root@{hostname}, or --packages repositories if the machines' repositories contain Warren", names)
	case names != "" && oldManager:
		return fmt.Errorf("nothing was changed: managers older than 0.3.0 cannot let agents upgrade their machines: %s: give --ssh root@{hostname} to upgrade them over SSH", names)
	case names != "":
		return fmt.Errorf("nothing was changed: these machines have no agent that can upgrade them: %s: give --ssh root@{hostname} to upgrade them over SSH", names)
	}
	u.WarnOfUntestedSSH()
	var err error
	if u.group, err = machines.Connect(ctx, ssh); err != nil {
		if u.SSH == "" && slices.ContainsFunc(ssh, func(target string) bool { return target != "" }) {
			return fmt.Errorf("%w\nTo log in to the machines in another way, give --ssh, such as --ssh admin@{address}", err)
		}
		return err
	}
	if err := machines.Each(u.group.Machines, func(m *machines.Machine) error { return m.Check(ctx) }); err != nil {
		return err
	}
	for i, t := range need {
		t.over = u.group.Machines[i]
		if !t.is(cluster, t.over.Agent, t.over.Manager) {
			return fmt.Errorf("nothing was changed: %s is not the machine %s of this cluster: give --ssh with a target that reaches it, such as root@{address}", t.over.Name(), t.name)
		}
	}
	return nil
}

// checkReported refuses a host name or an address that the pattern of --ssh would give to ssh, unless it
// is only a name. A node reports both itself, and ssh can put them into shell commands.
func checkReported(pattern, hostname, address string) error {
	for placeholder, value := range map[string]string{"{hostname}": hostname, "{address}": address} {
		if strings.Contains(pattern, placeholder) && !machines.IsPlainHost(value) {
			return fmt.Errorf("nothing was changed: a machine reports %q as its %s, which is no name for ssh: correct it on the machine",
				value, strings.Trim(placeholder, "{}"))
		}
	}
	return nil
}

// sshTarget returns how to reach a machine, and reports whether this is known. The target is empty if
// the command runs on this machine, and gives it the packages directly.
func (u *upgrade) sshTarget(t *machine) (target string, ok bool) {
	if u.SSH != "" {
		target = strings.NewReplacer("{hostname}", t.name, "{address}", t.address()).Replace(u.SSH)
	} else if remembered := u.spec.GetPackages().GetSshTargets()[t.name]; machines.IsPlainTarget(remembered) {
		target = remembered
	}
	if u.from.Source != nil && isThisMachine(t.name) && (target == "" || os.Geteuid() == 0) {
		return "", true
	}
	return target, target != ""
}

// isThisMachine reports whether this computer has the hostname and the data folder of Warren's daemons.
func isThisMachine(hostname string) bool {
	own, _ := os.Hostname()
	_, err := os.Stat("/var/lib/warren")
	return own == hostname && err == nil
}

// is reports whether one of the identities that were found on a machine belongs to the target. There
// are none if the daemons have other data folders, and then nothing contradicts the user's target.
func (t *machine) is(cluster string, agent, manager *pki.Identity) bool {
	if agent != nil && t.node != nil {
		return agent.Cluster == cluster && agent.Name == t.node.GetMeta().GetId()
	}
	return manager == nil || manager.Cluster == cluster && manager.Name == t.manager.GetId()
}
