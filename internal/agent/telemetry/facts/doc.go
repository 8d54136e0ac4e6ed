// Package facts describes the machine that an agent runs on: its name, platform, capacity,
// addresses, and the versions of the container runtime.
//
// Start with Machine. Its method Collect returns the current facts. Its channel Changed is readable
// when the facts may have changed: the kernel reports new and removed addresses, and callers report
// other changes with Recheck. Nothing is polled. The reported capacity is what tasks may use. Only
// this package subtracts the operator's reservations.
package facts
