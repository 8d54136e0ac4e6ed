package upgrade

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/machines"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/ospackages"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/version"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// workTimeout limits how long a machine may install packages.
	workTimeout = 30 * time.Minute
	// healthTimeout limits how long a machine may need until everything on it works again.
	healthTimeout = 3 * time.Minute
	// lookAgain is the time between two looks at a machine that is being upgraded. Only the leader
	// knows whether managers can be reached, and no event reports it.
	lookAgain = time.Second
	// maxChecks limits how many machines are checked at the same time.
	maxChecks = 32
)

// machine is a machine of the cluster.
type machine struct {
	name     string
	node     *warrenv1.Node    // nil if the machine runs no agent
	manager  *warrenv1.Manager // nil if it runs no manager
	over     *machines.Machine // nil if its agent upgrades it
	software *warrenv1.NodeSoftware
	offered  map[string]string // what the machine's installer gets for a package; by default, its name
}

// upgrade is a running command `cluster upgrade`.
type upgrade struct {
	*Options
	*machines.Session
	targets  []*machine
	complete bool // all nodes and managers are among the targets
	services []*warrenv1.ServiceEntry
	group    *machines.Group
	spec     *warrenv1.ClusterSpec
	from     *machines.Supply
	version  string // of the packages
	older    bool   // the version is older than an installed one
	key      string // unlocks restarted managers; empty without autolock
	board    *progress.Board

	mu           sync.Mutex
	explanations []string // what `why` prints about the problems
}

func (u *upgrade) close(ctx context.Context) {
	if u.group != nil {
		if u.from.Source != nil {
			_ = machines.Each(u.group.Machines, func(m *machines.Machine) error { return m.DeleteUploads(ctx) }) // they do no harm
		}
		_ = u.group.Close()
	}
	u.from.Close()
}

// prepare reads what the machines have, and decides which version they get. It changes nothing.
func (u *upgrade) prepare(ctx context.Context) error {
	cluster, err := u.Client.Cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
	if err != nil {
		return err
	}
	if err := u.RequireAdmin(ctx, "upgrade the cluster"); err != nil {
		return err
	}
	nodes, err := u.ListNodes(ctx)
	if err != nil {
		return err
	}
	if u.services, err = u.ListServices(ctx); err != nil {
		return err
	}
	if problems := clusterProblems(cluster, nodes, u.services); len(problems) > 0 {
		if !u.Force && !u.DryRun {
			return fmt.Errorf("nothing was changed, because the cluster is not ready for an upgrade:\n  %s\nSolve this first, or give --force", strings.Join(problems, "\n  "))
		}
		u.Warn(problems...)
	}
	u.spec, u.targets = cluster.GetCluster().GetSpec(), targetsOf(cluster.GetManagers(), nodes)
	u.complete = cluster.GetNodesReady() == cluster.GetNodes() &&
		!slices.ContainsFunc(cluster.GetManagers(), func(m *warrenv1.Manager) bool { return !m.GetReachable() && !m.GetLeader() })
	if err := u.recall(); err != nil {
		return err
	}
	if err := u.connect(ctx, cluster.GetCluster().GetMeta().GetId()); err != nil {
		return err
	}
	u.Err.Printf("Reading which versions %s can install …", texts.Plural(len(u.targets), "machine"))
	if err := u.check(ctx); err != nil {
		return err
	}
	systems := map[string]string{}
	for _, t := range u.targets {
		systems[t.name] = t.software.GetSystem()
	}
	u.Warn(ospackages.Untested(systems)...)
	if u.version, err = chooseVersion(u.targets, u.Version); err != nil {
		return err
	}
	if names := tooOld(u.targets, u.version); len(names) > 0 {
		return fmt.Errorf("nothing was changed: version %s cannot read the data that the newer version has written: %s: install a newer version, or restore a backup from before the upgrade", ospackages.DisplayVersion(u.version), strings.Join(names, ", "))
	}
	u.older = isOlder(u.targets, u.version)
	if err := u.checkFolder(); err != nil {
		return err
	}
	if u.older && u.Version == "" {
		return failure.Usagef("nothing was changed, because the newest version that all machines can install is older than an installed one: %s: "+
			"refresh the package lists of the machines that lack it, or name a version to go back to it", describeOffers(u.targets))
	}
	if u.Version == "" {
		u.Warn(heldBack(u.targets, u.version)...)
	}
	if cluster.GetCluster().GetSpec().GetAutolock() && !u.DryRun {
		res, err := u.Trust.GetUnlockKey(ctx, &warrenv1.GetUnlockKeyRequest{})
		if err != nil {
			return err
		}
		u.key = res.GetKey()
	}
	return nil
}

// targetsOf returns the machines that can be upgraded now, ordered by name.
func targetsOf(managers []*warrenv1.Manager, nodes []*warrenv1.NodeEntry) (targets []*machine) {
	left := slices.Clone(managers)
	for _, e := range nodes {
		n := e.GetNode()
		if n.GetStatus().GetState() != warrenv1.NodeState_NODE_STATE_READY {
			continue
		}
		t := &machine{name: view.NodeName(n), node: n}
		if n.GetManager() {
			i := slices.IndexFunc(left, func(m *warrenv1.Manager) bool {
				host, _, _ := net.SplitHostPort(m.GetAddr())
				return m.GetHostname() == n.GetFacts().GetHostname() || slices.Contains(n.GetFacts().GetAddresses(), host)
			})
			if i >= 0 {
				t.manager = left[i]
				left = slices.Delete(left, i, i+1)
			}
		}
		targets = append(targets, t)
	}
	for _, m := range left {
		if m.GetReachable() || m.GetLeader() {
			targets = append(targets, &machine{name: view.ManagerName(m), manager: m})
		}
	}
	slices.SortFunc(targets, func(a, b *machine) int { return strings.Compare(a.name, b.name) })
	return targets
}

// address returns where the machine can be reached from outside.
func (t *machine) address() string {
	for _, addr := range []string{t.manager.GetAddr(), t.node.GetStatus().GetAddr()} {
		if host, _, err := net.SplitHostPort(addr); err == nil && !net.ParseIP(host).IsLoopback() {
			return host
		}
	}
	if addresses := t.node.GetFacts().GetAddresses(); len(addresses) > 0 {
		return addresses[0]
	}
	return t.name
}

// check reads which packages the machines have, and which versions they can install.
func (u *upgrade) check(ctx context.Context) error {
	failed := make([]error, len(u.targets))
	var checking errgroup.Group
	checking.SetLimit(maxChecks)
	for i, t := range u.targets {
		checking.Go(func() error {
			failed[i] = u.checkOne(ctx, t)
			return nil
		})
	}
	_ = checking.Wait() // the errors are in failed
	return errors.Join(failed...)
}

func (u *upgrade) checkOne(ctx context.Context, t *machine) (err error) {
	check := &warrenv1.UpgradeNodeRequest{Step: warrenv1.UpgradeStep_UPGRADE_STEP_CHECK}
	if u.from.Source != nil {
		check.Packages = append(t.over.Installed(), t.over.Unfinished...)
		offered, err := u.from.Packages.Offer(ctx, t.over, check.Packages...)
		if err != nil {
			return err
		}
		t.offered = map[string]string{}
		for i, name := range check.Packages {
			t.offered[name] = offered[i]
		}
	}
	t.software, err = u.do(ctx, t, check)
	return err
}

// do lets a machine do a step of the upgrade.
func (u *upgrade) do(ctx context.Context, t *machine, r *warrenv1.UpgradeNodeRequest) (*warrenv1.NodeSoftware, error) {
	ctx, cancel := context.WithTimeout(ctx, workTimeout)
	defer cancel()
	var resumption client.Resumption
	for unlocked := false; ; {
		resumption.Open()
		resumption.Heard() // the cluster worked a moment ago
		has, err := u.once(ctx, t, r)
		if err == nil {
			return has, nil
		}
		if !unlocked && u.unlockHere(ctx, err) {
			unlocked = true
			continue
		}
		// The step restarts the agent, or a manager that has forwarded the call. The machine continues.
		err = resumption.Broke(ctx, err, func() { u.step(t, "waiting for its agent") })
		if err != nil {
			return nil, err // names the machine
		}
	}
}

// unlockHere unlocks the manager on this machine, if this command uses it and it may have refused a
// call because it is locked. It reports whether to try the call again: the agent may have unlocked
// the manager already.
func (u *upgrade) unlockHere(ctx context.Context, refused error) bool {
	if u.key == "" || connect.CodeOf(refused) != connect.CodeFailedPrecondition {
		return false
	}
	now, err := u.Managers.GetManager(ctx, &warrenv1.GetManagerRequest{})
	if err != nil {
		return false // this command uses managers on other machines
	}
	if now.GetState() == warrenv1.ManagerState_MANAGER_STATE_LOCKED {
		_, err = u.Managers.UnlockManager(ctx, &warrenv1.UnlockManagerRequest{Key: u.key})
	}
	return err == nil || connect.CodeOf(err) == connect.CodeFailedPrecondition
}

// once sends a step to a machine, and waits for the result. Only machines with a manager receive
// the unlock key.
func (u *upgrade) once(ctx context.Context, t *machine, r *warrenv1.UpgradeNodeRequest) (*warrenv1.NodeSoftware, error) {
	key := ""
	if t.manager != nil {
		key = u.key
	}
	if t.over == nil {
		r.Node, r.UnlockKey = t.node.GetMeta().GetId(), key
		return u.ask(ctx, t, r)
	}
	packages := make([]string, len(r.GetPackages()))
	for i, name := range r.GetPackages() {
		packages[i] = cmp.Or(t.offered[name], name)
	}
	has, err := t.over.Upgrade(ctx, r, packages)
	if err == nil && key != "" && r.GetStep() != warrenv1.UpgradeStep_UPGRADE_STEP_RESTART {
		err = t.over.Unlock(ctx, key)
	}
	return has, err
}

// ask sends a step to the agent of a machine, and waits for the result.
func (u *upgrade) ask(ctx context.Context, t *machine, r *warrenv1.UpgradeNodeRequest) (*warrenv1.NodeSoftware, error) {
	stream, err := u.System.UpgradeNode(ctx, r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = stream.Close() }()
	for m, err := range rpc.Messages(stream) {
		if err != nil {
			return nil, err
		}
		if m.GetSoftware() != nil {
			ospackages.DropUninstalled(m.GetSoftware())
			return m.GetSoftware(), nil
		}
		if u.Err.Terminal {
			u.step(t, m.GetProgress())
		}
	}
	return nil, errors.New("the manager has ended the call without a result: try again")
}

// step shows what happens on a machine. The check of all machines before the upgrade shows no steps.
func (u *upgrade) step(t *machine, step string) {
	if u.board != nil {
		u.board.Step(t.name, step)
	}
}

// packagesOf returns the packages of the machine that are upgraded with the managers, if `managers`
// is set, or else those that are upgraded with the nodes. It leaves out packages that have the version
// already.
func (u *upgrade) packagesOf(t *machine, managers bool) (names []string) {
	for _, p := range t.software.GetPackages() {
		early := t.manager != nil && (p.GetName() == machines.ManagerPackage || p.GetName() == machines.ClientPackage)
		if early == managers && (p.GetVersion() != u.version || t.runs(p.GetName()) != ospackages.ProgramVersion(u.version)) {
			names = append(names, p.GetName())
		}
	}
	return names
}

// runs returns the version that a daemon of the machine reports. For packages without a daemon, and
// for daemons that are not members of the cluster, it returns the version of the package.
func (t *machine) runs(name string) string {
	switch {
	case name == machines.ManagerPackage && t.manager != nil:
		return t.manager.GetVersion()
	case name == "warren-agent" && t.node != nil:
		return t.node.GetFacts().GetAgentVersion()
	}
	return ospackages.ProgramVersion(ospackages.Find(t.software, name).GetVersion())
}

// plan returns the machines in the order in which they are upgraded.
func (u *upgrade) plan() []Planned {
	plan := []Planned{}
	add := func(t *machine, managers bool) {
		names := u.packagesOf(t, managers)
		if len(names) == 0 {
			return
		}
		p := Planned{Machine: t.name, Packages: names, To: ospackages.DisplayVersion(u.version), Over: "agent"}
		if t.over != nil {
			p.Over = "ssh"
			if t.over.Target == "" {
				p.Over = "local"
			}
		}
		for _, name := range names {
			if v := version.Display(t.runs(name)); !slices.Contains(p.From, v) {
				p.From = append(p.From, v)
			}
		}
		plan = append(plan, p)
	}
	for _, managers := range u.phases() {
		for _, t := range u.ordered(managers) {
			add(t, managers)
		}
	}
	return plan
}

// phases returns whether the managers are upgraded in the first and in the second phase. No agent is
// ever newer than a manager.
func (u *upgrade) phases() []bool { return []bool{!u.older, u.older} }

// ordered returns the machines, or only those with a manager. Then the leader is the last.
func (u *upgrade) ordered(managers bool) (targets []*machine) {
	if !managers {
		return u.targets
	}
	for _, leader := range []bool{false, true} {
		for _, t := range u.targets {
			if t.manager != nil && t.manager.GetLeader() == leader {
				targets = append(targets, t)
			}
		}
	}
	return targets
}

// run upgrades all machines, and stops at the first problem.
func (u *upgrade) run(ctx context.Context) error {
	u.board = progress.NewBoard(u.Streams)
	defer func() {
		u.board.Close()
		for _, text := range u.explanations {
			u.Err.Printf("\n%s", text)
		}
	}()
	for _, managers := range u.phases() {
		upgradeAll := u.nodes
		if managers {
			upgradeAll = u.managers
		}
		if err := upgradeAll(ctx); err != nil {
			return err
		}
	}
	if u.OS {
		return u.system(ctx)
	}
	return nil
}

// install installs the packages on a machine.
func (u *upgrade) install(ctx context.Context, t *machine, names []string) error {
	u.step(t, "installing "+strings.Join(names, ", ")+" "+ospackages.DisplayVersion(u.version))
	has, err := u.do(ctx, t, &warrenv1.UpgradeNodeRequest{
		Step: warrenv1.UpgradeStep_UPGRADE_STEP_WARREN, Packages: names, Version: u.version, AllowOlder: u.older,
	})
	if err != nil {
		u.board.Fail(t.name)
		return err
	}
	t.software = has
	return nil
}

// managers upgrades the managers one after another.
func (u *upgrade) managers(ctx context.Context) error {
	for _, t := range u.ordered(true) {
		names := u.packagesOf(t, true)
		if len(names) == 0 {
			continue
		}
		if err := u.install(ctx, t, names); err != nil {
			return err
		}
		if err := u.awaitManager(ctx, t); err != nil {
			return err
		}
		u.board.Done(t.name, "the manager runs version "+ospackages.DisplayVersion(u.version))
	}
	return nil
}

// awaitManager waits until the manager runs the new version, and all managers can be reached.
func (u *upgrade) awaitManager(ctx context.Context, t *machine) error {
	u.step(t, "waiting until everything works")
	problem := ""
	return u.await(ctx, t, healthTimeout, func(ctx context.Context) (string, error) {
		res, err := u.Client.Cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
		if err != nil {
			return "the managers do not answer", err
		}
		problem = "its manager has left the cluster"
		for _, m := range res.GetManagers() {
			switch {
			case m.GetId() == t.manager.GetId() && m.GetVersion() != ospackages.ProgramVersion(u.version):
				return "its manager still runs version " + version.Display(m.GetVersion()) + ": restart warren-manager there if it was not restarted", nil
			case !m.GetReachable() && !m.GetLeader():
				return "manager " + view.ManagerName(m) + " cannot be reached", nil
			case m.GetId() == t.manager.GetId():
				t.manager, problem = m, ""
			}
		}
		return problem, nil
	})
}

// await calls the function `look` until it returns no problem. Errors of the connection are ignored,
// because managers restart during an upgrade.
func (u *upgrade) await(ctx context.Context, t *machine, atMost time.Duration, look func(context.Context) (string, error)) error {
	limit := time.NewTimer(atMost)
	defer limit.Stop()
	ticker := time.NewTicker(lookAgain)
	defer ticker.Stop()
	for {
		problem, err := look(ctx)
		if err != nil && !client.Transient(err) && !client.NotReached(err) && !u.unlockHere(ctx, err) {
			return err
		}
		if problem == "" {
			return nil
		}
		select {
		case <-ticker.C:
		case <-limit.C:
			u.board.Fail(t.name)
			return fmt.Errorf("%s: after %s, %s", t.name, view.Lasting(atMost), problem)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
