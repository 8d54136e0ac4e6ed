// Package dockerapi speaks Docker's Engine API, so that programs for Docker Swarm work with Warren:
// `docker stack deploy` in CI jobs, Portainer, Terraform, Prometheus.
//
// The package translates each request into calls of Warren's own API. That API checks the caller's
// rights and the content, and writes the audit log; rights.go has the few rules that only exist in
// Docker's API. The formats come from github.com/moby/moby/api, and the behaviour from moby/moby
// (daemon/server/router and daemon/cluster).
//
// Programs read a whole spec, change one field and send everything back. Docker's format cannot
// express everything that a service of Warren has, so an update changes only what differs from the
// spec that the program has read: see merge.go.
//
// Start with New, then routes.go, which lists all requests.
package dockerapi
