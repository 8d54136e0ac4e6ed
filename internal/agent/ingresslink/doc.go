// Package ingresslink connects warren-ingress on this machine to the cluster. warren-ingress receives
// web requests and sends them to tasks. It needs no configuration, because this package sends it
// everything through a unix socket: services with routes and their tasks, certificates, and
// settings.
//
// Start with Hub. Serve serves the socket, and Run reads the changes of services from the overlay.
// process.go contains the connection of one warren-ingress process. access.go stores access logs.
// requests.go passes the counts of requests on to the leader.
//
// While the agent is away, warren-ingress continues with what it has received.
package ingresslink
