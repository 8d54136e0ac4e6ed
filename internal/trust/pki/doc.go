// Package pki holds the keys and certificates of a cluster's members, and the TLS configurations
// that use them.
//
// Start with Credentials: a member's key, its certificate and the CAs that it trusts. A Holder
// gives the current credentials to TLS connections. They can be replaced while connections are
// open. A CA issues certificates. This package uses neither the network nor the replicated state.
package pki
