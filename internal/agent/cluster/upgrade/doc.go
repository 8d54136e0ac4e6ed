// Package upgrade upgrades the packages of the agent's machine when a manager requests it, and
// restarts the machine.
//
// Start with Machine.Upgrade. The work runs in a systemd unit of its own, warren-upgrade.service,
// because it also restarts the agent. The unit writes its output to files, from which the next agent
// returns the result.
package upgrade
