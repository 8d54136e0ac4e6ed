// Package runner drives control loops. A control loop compares spec and state and decides which
// transactions to write.
//
// Run watches the state and passes each change to the loop. It then calls the loop's Decide,
// proposes the transactions, and sleeps until the next change or the time that the loop has
// requested. Keyed creates a loop from a function that decides about one object (a service, a node)
// at a time. Most loops are of this kind.
//
// Each loop declares its inputs and outputs (Declaration), and the driver enforces them. Loops
// never call each other or an agent: they communicate only through the state. If several changes
// arrive while a proposal is being written, the loop then makes one decision about all of them. A
// busy loop therefore handles many changes at a time, and an idle loop reacts to the first change
// immediately.
package runner
