// Package names is the DNS server that each node runs on its bridge address for its containers.
//
// Start reading at Server. The server answers names of the cluster from the Directory (zone.go,
// reverse.go), which is on this node, so the answers come without delay. It forwards other names to
// the machine's resolvers, or to those that a service names for its tasks (tasks.go), and caches the
// answers (forward.go, upstream.go). Queries for a name
// under warren.internal never leave the node. conf.go creates the containers' /etc/resolv.conf.
//
//	web, web.warren.internal             the service's VIP, or its tasks' addresses if it has none
//	tasks.web[.warren.internal]          the addresses of all tasks of the service
//	web.1[.warren.internal], 1.web…      one task. Warren writes web.1 everywhere, also in reverse
//	                                     names. URLs need 1.web: a host name in a URL that ends in
//	                                     a number must be an address (WHATWG URL, 3.5)
//	_http._tcp.web…, _8080._tcp.web…     SRV records: the port with this name or number. Any of the
//	                                     names above can follow _tcp
//	mq-1[.warren.internal]               the task with this hostname, if no service has the name
//
// The package stores nothing on disk. It answers only the node itself and addresses of the cluster.
package names
