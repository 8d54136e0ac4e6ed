// Package progress computes how far a service is from its spec: how many tasks are desired, how
// many run, how many are of the current revision, and the latest reason why the service has not
// converged. A service has converged only if its tasks also receive connections.
//
// Start with Of. It is a pure function of a snapshot, so all callers get the same result. The
// package makes no decisions: the control loops decide which tasks there should be.
package progress
