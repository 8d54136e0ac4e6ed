// Package tokens reads and writes the three kinds of secrets that people copy from one machine to another.
//
// A join token (join.go) has the form WRNTKN-1-DIGEST-SECRET. The digest identifies the cluster's CA,
// so that a joining machine sends its token only to the right cluster. The secret proves that an
// administrator has allowed the machine to join. Its first letter tells `warrenctl` whether the agent
// (w) or the manager (m) of a machine must join.
//
// An unlock key (unlock.go) unlocks managers after a restart, if the cluster uses autolock. It consists
// of WRNKEY-1-, 32 random bytes and a checksum, which tells a typing error from a wrong key.
//
// An image token (image.go) is the password with which programs that cannot use a client certificate
// push images, such as `docker login`. It contains the certificate of a user, a time until which it is
// valid, and a signature of both with the user's own key. So managers check it without storing
// anything, and it ends at the latest when the user is removed.
package tokens
