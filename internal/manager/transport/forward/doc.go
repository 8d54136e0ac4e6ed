// Package forward lets users send any call to any manager. It forwards a call to the leader if only
// the leader can answer it. It forwards the whole HTTP request, including streams, in the caller's
// name.
//
// The package owns the connection to the leader and waits for an election. It repeats calls that
// certainly were not executed, and ends streams to a manager that has lost the leadership. While
// there is no leader, this manager answers reads from its own state. The package never forwards a
// call that another manager has forwarded. It does not decide about permissions: the API refuses
// callers, on this manager or on the leader.
//
// Start with Forwarder.ServeHTTP. The package gets the current leader from a Cluster.
package forward
