// Package keyring manages the secret files in a manager's data folder: cluster.key, which contains
// the cluster's key, and identity.pem, which contains the manager's certificate with its private
// key. If the cluster has autolock, the files are sealed (encrypted). After a restart, the manager
// can do nothing until it receives the unlock key.
//
// Start with Ring. The unlock key seals cluster.key, and the cluster's key seals the private key in
// identity.pem. A new unlock key therefore changes only one file, which is replaced as a whole. If
// the power fails at any moment, either the old key or the new key opens everything. Sync seals the
// files as the replicated state requires. The state itself, the raft log and the snapshots need no
// seal, because their secrets are encrypted with the cluster's key.
//
// Before the manager has a certificate, its private key is in manager.key, which package identity
// writes. The ring deletes that file when it has the certificate.
//
// Secrets that were on the disk before autolock was turned on are not erased. The file system
// overwrites them at some later time.
package keyring
