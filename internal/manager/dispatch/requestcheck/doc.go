// Package requestcheck compares the web requests of the new and the old revision during rollouts.
// The leader adds up the counts of the ingress nodes in memory, and writes only the result to
// Service.request_comparison. The rollout loop acts on this result.
//
// Start with Compare, a pure function that contains all rules. Worker receives the counts and writes
// the results. docs/design/request-check.md gives the reasons, and test/requestcheck measures how
// often the result is wrong.
package requestcheck
