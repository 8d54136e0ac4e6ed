// Package catalog contains what a node knows about the cluster's services and tasks: their
// addresses, and which tasks receive connections.
//
// Start reading at Catalog. The managers send the endpoints of all services and tasks (Apply). The
// node adds information about its own tasks (Attach, Serve, Withdraw, Detach), because it has this
// information earlier than the managers. The catalog has three outputs: the input of the packet
// rules, complete or as changes (rules.go), the directory from which DNS queries are answered
// (names.go, hostnames.go), and the services with routes, for warren-ingress (web.go). shares.go
// decides how new connections are divided among the tasks of a service, and gaps.go when they wait
// for a task.
//
// The package has no side effects and never waits.
package catalog
