// Package addressing is the control loop that assigns addresses and ports that must be unique in
// the cluster: a subnet to each node, and a virtual address and published ports to each service.
//
// Start with layout.go, which divides a cluster's address ranges. Then read loop.go, the control
// loop. Its decisions use an allocator (allocator.go), which records the owner of each assigned
// address and port, and is updated with the changes of the state. Only this loop assigns addresses
// and ports, and it writes one proposal after the other. So nothing is assigned twice.
//
// Assignments are stable: a node keeps its subnet, and a service its address, until the node or
// service is removed. A released address is assigned again as late as possible, so that no client
// still associates it with its former owner.
package addressing
