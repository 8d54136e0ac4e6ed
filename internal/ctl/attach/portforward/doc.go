// Package portforward forwards connections from ports of this machine to ports of a task.
//
// Parse reads the ports that a user has written. A Forwarder listens on the local ones, and opens
// one stream to the managers for each TCP connection, and one for each client of a UDP port. If a
// stream fails, only its connection ends. So the command survives the end of a task or a manager.
package portforward
