// Package registryclient asks image registries for the current digest of a tag, so that all tasks of a
// revision run the same image.
//
// It asks once, for a few seconds at most. It uses the credentials that `docker login` has stored
// for the user, and the mirrors and certificates that this machine has for containerd and Docker.
// If the registry does not answer, the package returns an error. Callers must report this error but
// not fail, because a node can pull the tag by itself. The package uses plain HTTP only for
// registries on this machine and in private networks, as Docker's clients do.
//
// The package also reads the logins that `docker login` has stored, and checks logins (login.go), so
// that users can store them in the cluster.
//
// Start reading at Resolve. Repository is for checks for newer images, which ask several questions and
// can wait longer.
package registryclient
