// Package traces records a manager's spans for OpenTelemetry.
//
// Start with Traces. It observes API calls, calls that are forwarded to the leader, and writes of
// the API and the control loops. It also reads the change feed, to record the steps from the
// creation of a task until the task is serving. The times of these steps come from the objects, so
// the code that makes decisions does not depend on traces.
//
// A call stores its trace in the objects that it writes. The tasks that are created for these
// objects inherit the trace, so that later steps on any machine belong to the same trace. A manager
// that exports no spans does none of this.
package traces
