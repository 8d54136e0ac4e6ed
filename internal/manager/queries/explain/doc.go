// Package explain answers `warrenctl why`: it adds the history of a service, a task, a node or a
// schedule to the causes that the package condition finds.
//
// Start with Service, Task and Node. They are functions of a snapshot, the remembered events and
// the time. history.go lists what happened, and order.go puts these entries in the right order even
// if clocks differ.
//
// The package makes no decisions and writes nothing.
package explain
