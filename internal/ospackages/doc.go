// Package ospackages upgrades the packages of a machine with the machine's own package manager.
//
// Script does the work, and needs root. Agents run it in a systemd unit, and warrenctl over SSH.
// Arguments returns the arguments for a request, and Parse reads what the script has printed.
package ospackages
