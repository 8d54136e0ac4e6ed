// Package relay opens streams to agents when the manager needs them, for example for a task's
// output or the files of a volume. Agents accept no connections. The manager therefore requests the
// stream in the agent's session, and the agent connects to the manager (it dials back).
//
// Start with Exchange. Open requests a stream from a node and waits until the node's agent has
// dialed back. Relay serves the agent's call and passes messages between the agent and the caller
// of Open, in both directions. Nothing is buffered: if one side does not read, the other side has
// to wait. HTTP/2's flow control stops the agent, and an allowance that the agent sends stops the
// manager (see package flowcontrol).
//
// The id of a stream is the permission to send on it. The id has 128 random bits, works once, and
// expires after ten seconds. The package does not know what the streams contain.
package relay
