package upgrade

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/ospackages"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Planned is a machine in the plan of an upgrade.
type Planned struct {
	Machine  string   `json:"machine"`
	Packages []string `json:"packages"`
	From     []string `json:"from"`
	To       string   `json:"to"`
	// Over is agent, ssh, or local for the machine on which the command runs.
	Over string `json:"over"`
}

// planTable returns the plan as a table.
func planTable(plan []Planned) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "MACHINE", Key: "Machine"}, {Title: "PACKAGES", Key: "Packages", Elastic: true}, {Title: "FROM", Key: "From"}, {Title: "TO", Key: "To"}, {Title: "OVER", Key: "Over"},
	}}
	for _, p := range plan {
		t.Rows = append(t.Rows, output.Row{ID: p.Machine, Name: p.Machine, Cells: []output.Cell{
			{Text: p.Machine}, {Text: strings.Join(p.Packages, ", ")}, {Text: strings.Join(p.From, ", ")}, {Text: p.To}, {Text: p.Over},
		}})
	}
	return t
}

// clusterProblems returns why the cluster is not ready for an upgrade.
func clusterProblems(cluster *warrenv1.GetClusterResponse, nodes []*warrenv1.NodeEntry, services []*warrenv1.ServiceEntry) (problems []string) {
	for _, m := range cluster.GetManagers() {
		if !m.GetReachable() && !m.GetLeader() {
			problems = append(problems, "manager "+view.ManagerName(m)+" cannot be reached")
		}
	}
	if cluster.GetCaRotation() {
		problems = append(problems, "the cluster's CA is being replaced: see `warrenctl cluster ca rotate`")
	}
	for _, e := range nodes {
		if now := e.GetNode().GetStatus().GetState(); now != warrenv1.NodeState_NODE_STATE_READY {
			name := view.NodeName(e.GetNode())
			problems = append(problems, "node "+name+" is "+strings.ToLower(view.NodeState(now))+": see `warrenctl why node "+name+"`")
		}
	}
	for _, e := range services {
		service, now := e.GetService(), e.GetProgress()
		name := service.GetSpec().GetName()
		why := ": see `warrenctl why service " + name + "`"
		switch service.GetRollout().GetState() {
		case warrenv1.RolloutState_ROLLOUT_STATE_RUNNING, warrenv1.RolloutState_ROLLOUT_STATE_PAUSED, warrenv1.RolloutState_ROLLOUT_STATE_WAITING:
			problems = append(problems, "service "+name+" has a rollout that is not complete"+why)
			continue
		}
		if !needsTasks(e) {
			continue
		}
		if now.GetRunning() < now.GetDesired() {
			problems = append(problems, fmt.Sprintf("service %s runs %d of %d tasks%s", name, now.GetRunning(), now.GetDesired(), why))
		} else if now.GetUnhealthy() > 0 {
			problems = append(problems, fmt.Sprintf("service %s has %d unhealthy tasks%s", name, now.GetUnhealthy(), why))
		}
	}
	return problems
}

// needsTasks reports whether a service has a problem if its tasks do not run. Jobs end by themselves,
// and so do migrations.
func needsTasks(e *warrenv1.ServiceEntry) bool {
	completed := e.GetCondition().GetState() == warrenv1.ConditionState_CONDITION_STATE_COMPLETED
	return !completed && !specs.IsJob(e.GetService().GetSpec()) && !e.GetService().GetRemoving()
}

// chooseVersion returns the version of the packages to install: the one that the user wants, or the
// newest one that all machines can install.
func chooseVersion(targets []*machine, wanted string) (string, error) {
	var common []string // the newest first
	for i, t := range targets {
		for _, p := range t.software.GetPackages() {
			offered := versionsOf(p)
			if i == 0 && common == nil {
				common = offered
			}
			common = slices.DeleteFunc(slices.Clone(common), func(v string) bool { return !slices.Contains(offered, v) })
		}
	}
	if wanted == "" {
		if len(common) == 0 {
			return "", fmt.Errorf("the machines have no version in common: %s: configure the same package repository on all of them", describeOffers(targets))
		}
		return common[0], nil
	}
	for _, v := range common {
		if wanted == v || wanted == ospackages.ProgramVersion(v) || "v"+strings.TrimPrefix(wanted, "v") == ospackages.DisplayVersion(v) {
			return v, nil
		}
	}
	return "", failure.Usagef("not all machines can install version %s: %s", wanted, describeOffers(targets))
}

// heldBack names the machines that cannot install a newer version, although another one can.
func heldBack(targets []*machine, chosen string) (problems []string) {
	newest := ""
	for _, t := range targets {
		for _, p := range t.software.GetPackages() {
			if offered := versionsOf(p); slices.Index(offered, chosen) > 0 {
				newest = offered[0]
			}
		}
	}
	for _, t := range targets {
		if newest != "" && !slices.ContainsFunc(t.software.GetPackages(), func(p *warrenv1.NodePackage) bool { return slices.Contains(versionsOf(p), newest) }) {
			problems = append(problems, fmt.Sprintf("version %s is not installed, because %s cannot install it: check its package repository", ospackages.DisplayVersion(newest), t.name))
		}
	}
	return problems
}

func versionsOf(p *warrenv1.NodePackage) []string {
	versions := make([]string, len(p.GetVersions()))
	for i, v := range p.GetVersions() {
		versions[i] = v.GetVersion()
	}
	return versions
}

// describeOffers returns which versions each machine can install.
func describeOffers(targets []*machine) string {
	offers := make([]string, 0, len(targets))
	for _, t := range targets {
		var versions []string
		for _, p := range t.software.GetPackages() {
			for _, v := range versionsOf(p) {
				if v := ospackages.DisplayVersion(v); !slices.Contains(versions, v) {
					versions = append(versions, v)
				}
			}
		}
		offers = append(offers, t.name+" offers "+cmp.Or(strings.Join(versions, ", "), "none"))
	}
	return strings.Join(offers, "; ")
}

// tooOld returns the packages whose version `to` cannot read the data on their machines.
func tooOld(targets []*machine, to string) (names []string) {
	for _, t := range targets {
		for _, p := range t.software.GetPackages() {
			for _, v := range p.GetVersions() {
				if v.GetVersion() == to && v.GetTooOld() {
					names = append(names, p.GetName()+" on "+t.name)
				}
			}
		}
	}
	return names
}

// isOlder reports whether the version `to` is older than an installed one.
func isOlder(targets []*machine, to string) bool {
	for _, t := range targets {
		for _, p := range t.software.GetPackages() {
			if versions := versionsOf(p); slices.Index(versions, to) > slices.Index(versions, p.GetVersion()) {
				return true
			}
		}
	}
	return false
}

// mayJoin reports whether a node with these tasks can be upgraded together with nodes that have the
// tasks `busy`. The key is the id of a service. `limits` is how many tasks each service lets be
// replaced at the same time. A node with more tasks of a service than that is upgraded without others
// of this service.
func mayJoin(tasks, busy, limits map[string]int) bool {
	for service, n := range tasks {
		if busy[service] > 0 && busy[service]+n > limits[service] {
			return false
		}
	}
	return true
}

// replaceable returns how many tasks a service lets be replaced at the same time.
func replaceable(spec *warrenv1.ServiceSpec) int {
	update := spec.GetUpdate()
	return int(cmp.Or(update.GetMaxUnavailable(), update.GetParallelism(), 1))
}
