// Package traffic reads the kernel's traffic counters of network links: those of this machine
// (Here), and those of a program's network namespace (OfProgram). It stores and changes nothing.
package traffic
