// Package requestcheck measures how well web requests judge rollouts. Its tests simulate clients,
// tasks and the steps of rollouts in virtual time. The code of warren-ingress counts the requests, and
// the code of the leader compares them. `go test -v ./test/requestcheck` prints the results.
package requestcheck
