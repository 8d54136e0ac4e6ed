// Package counts counts the requests and failures of each revision of a service, so that the leader
// can compare two revisions during a rollout. It decides nothing: see internal/manager/dispatch/requestcheck,
// and docs/design/request-check.md for the reasons.
//
// Start with Service. The package has no clock and no timers, and its memory does not grow with the
// number of requests or clients.
package counts
