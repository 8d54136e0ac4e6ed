// Package proxy sends web requests to the tasks of services.
//
// One handler serves all requests. Read proxy.go first: its steps check a request against its route.
// A step that does not let the request pass answers it with a page of answer.go. relay.go forwards all
// other requests and their responses, with upgrade.go for WebSockets and compress.go for compression.
// balancer.go chooses the task for each attempt, and private.go keeps the connections that NTLM or
// Negotiate has signed in. forwardauth.go and pages.go call other services for a route, through
// backend.go.
//
// update.go applies the updates of the agent. A change of routes or tasks replaces only data, so it
// closes no connection of a client.
package proxy
