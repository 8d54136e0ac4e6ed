// Package outbound contains what all connections of the managers to servers outside the cluster share:
// the private CAs in ClusterSpec.trusted_cas, remedies for failed connections, and the handling of
// passwords in URLs.
//
// Start with cas.go. Connections between the members of a cluster never use these CAs: see package pki.
package outbound
