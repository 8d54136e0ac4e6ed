// Package session keeps a session open between the agent and one of the managers. The agent
// receives assignments and the configuration of the overlay, and sends status reports, facts about
// the machine and heartbeats. When a manager requests a stream, such as a task's logs, the agent
// opens another connection to that manager. All connections use TLS with the node's certificate.
//
// Start with Run, which tries the managers in turn and reconnects when a session ends. round.go
// chooses the next manager, and backoff.go computes the wait between attempts. attend.go contains
// one session, and relay.go serves streams. Changes that occur while a message is being sent are
// part of the next message. Only heartbeats use a timer.
//
// Tasks continue to run while there is no session.
package session
