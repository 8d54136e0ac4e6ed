// Package consensustest helps to test several managers in one process. It contains a network that
// loses and delays raft's messages, in one or both directions, and a disk in memory that can become
// full.
//
// Start with Network. Only tests may import this package.
package consensustest
