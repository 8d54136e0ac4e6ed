// Package bundle creates the file for a bug report: a .tar.gz of text files from which secrets have
// been removed.
//
// Start with Redactor, which finds secrets in three ways: by the fields that the API marks as
// secret, by the values of environment variables, which it removes wherever they occur, and by the
// typical form of tokens, keys and passwords. Archive writes the file.
package bundle
