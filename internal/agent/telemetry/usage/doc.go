// Package usage measures what this node and its tasks use: processor, memory and network. It
// computes rates from two samples of the kernel's counters. It stores nothing on the disk.
//
// Start with Meter.Watch, which serves clients that watch. Reporter measures for the history of the
// managers. machine.go reads the usage of the whole machine.
package usage
