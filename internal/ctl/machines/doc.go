// Package machines installs Warren on this computer, or on machines that are reached over SSH, and
// makes them members of a cluster.
//
// Start with Creation, Addition and Removal, which are the commands `cluster create`, `machine add`
// and `machine rm`.
//
// Connect opens the connections. Machine.Check reads what a machine is, and Problems says what
// would prevent the installation, so that nothing is changed in vain. The other methods are the
// steps of the installation. Each of them can be repeated after a failure.
//
// Source is where the packages come from, and Reopen opens the source that a cluster remembers.
//
// The package runs the ssh program, so the user's own configuration, agent and jump hosts apply.
package machines
