// Package notifier sends people messages about problems. It runs on the leader.
//
// Start with Worker.Run. The control loop in package alerts decides which receivers have to get a
// message about which problem. A Worker describes the problems as they are at the moment of sending,
// and records in the state that the messages have arrived.
//
// While a receiver cannot be reached, its messages wait in the state. If the leader fails between a
// message and its record, the next leader sends the message again.
package notifier
