//go:build linux

package main

import (
	"context"
	"regexp"
)

// action is something that a user does, or that happens to a machine.
type action struct {
	name string
	uses usage
	// on lists the machines of which the planner chooses one. It is nil if the action needs none.
	on []string
	// run does the action, and undoes what would keep the application from working. It returns an
	// error only if the drill itself cannot continue; the checks judge all else.
	run func(ctx context.Context, d *drill, s step) error
}

// usage says which other actions can run at the same time: see the function conflict.
type usage int

const (
	stack      usage = iota // the action changes the services
	placement               // it moves tasks or their data
	machines                // it causes a fault on a machine
	everything              // it always runs alone
)

// actions is the list of all actions. A new feature adds its entry here.
var actions = []action{
	{"deploy", stack, nil, deployRelease},
	{"deploy-db", stack, nil, deployDatabase},
	{"deploy-etcd", stack, nil, deployEtcd},
	{"crashing-deploy", stack, nil, deployBad("API_COMMAND=exit 3", "API_COMMAND=crash 0s", "MIGRATE_COMMAND=exit 3")},
	{"mistyped-deploy", stack, nil, deployBad("API_IMAGE=helo:1", "DB_IMAGE=postgres:51", "API_REPLICAS=four", "API_COMMAND=legder")},
	{"rollback", stack, nil, rollBack},
	{"scale", stack, nil, scale},

	{"drain", placement, nodes, drain},
	{"move-volume", placement, nodes, moveVolume},
	{"deploy-folders", placement, nodes, deployFolders},
	{"backup", placement, nil, backUp},
	{"stack-backup", placement, nil, backUpStack},
	{"git-push", placement, nil, pushCommit},

	{"reboot", machines, nodes, inject(reboot)},
	{"power-cut", machines, nodes, inject(powerCut)},
	{"cable", machines, nodes, inject(cable)},
	{"overlay-blocked", machines, nodes, inject(overlayBlocked)},
	{"containerd-frozen", machines, nodes, inject(containerdFrozen)},
	{"containerd-stopped", machines, nodes, inject(containerdStopped)},
	{"disk-full", machines, []string{worker}, inject(diskFull)},
	{"manager-disk-full", machines, managers, inject(managerDiskFull)},
	{"no-inodes", machines, nodes, inject(noInodes)},
	{"agent-killed", machines, nodes, inject(agentKilled)},
	{"leader-killed", machines, nil, killLeader},
	{"all-disks-full", everything, nil, fillAllManagers},
	{"orderly-reboot", everything, nil, rebootDatabase},
	{"lost-database", everything, nil, loseDatabase},
	{"stack-copy", everything, nil, copyStack},
	{"restore-by-time", everything, nil, restoreByTime},
	{"disturb-migration", everything, nodes, disturbMigration},
	{"backup-quorum", everything, managers, backUpQuorum},
	{"cable-bound", everything, nodes, cutBoundTasks},
}

func actionNames() (names []string) {
	for _, a := range actions {
		names = append(names, a.name)
	}
	return names
}

// words returns a pattern that matches any of the alternatives, in upper or lower case.
func words(alternatives string) *regexp.Regexp { return regexp.MustCompile("(?i)" + alternatives) }
