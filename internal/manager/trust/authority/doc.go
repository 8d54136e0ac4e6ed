// Package authority is the cluster's certificate authority. It creates join tokens, issues
// certificates to machines with a valid token, and renews the certificates of members.
//
// Start with Authority. Its data is one object of the replicated state, so every manager can
// continue its work. In this object, the private key of the CA is encrypted with the cluster's key.
// The cluster's key (Key) is never in the state: each manager stores it in a file.
package authority
