// Package queue holds the first packets of TCP connections in a queue of the kernel (NFQUEUE), and
// releases them when a judge decides so. A dropped packet would return only after a second.
//
// Start reading at Queue.Run. The package writes no rules: the backends send packets to the queue
// Number. If no process reads the queue, or if it is full, packets pass as if they were accepted.
package queue
