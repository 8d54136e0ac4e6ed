// Package membership manages this machine's membership in a cluster: its private key, which never
// leaves the machine, its certificate, the cluster's CAs, and the managers' addresses.
//
// Start with Membership. Join (join.go) sends a join token to a manager and receives a certificate.
// Maintain (renew.go) renews the certificate before it expires, and also when the cluster replaces
// its CA. Forget ends the membership. The node's id is the name in its certificate and is derived
// from the key, so a machine that leaves and joins again is a new node. former.go lets the agent
// return to managers that `cluster recover` has removed by mistake.
package membership
