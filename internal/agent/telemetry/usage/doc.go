// Package usage measures what this node and its tasks use: processor, memory and network. It
// computes rates from two samples of the kernel's counters. It measures only while a client
// watches, and stores nothing.
//
// Start with Meter.Watch. machine.go reads the usage of the whole machine.
package usage
