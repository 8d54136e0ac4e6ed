// Package reference writes the page in docs/reference that describes every command with its
// arguments and flags. It reads kong's model of the command line, so the page always matches the
// program.
//
// The package contains no information about single commands, and does not read or write files.
// cmd/warrenctl, which has the model, checks in a test that the page is up to date.
//
// Start reading at Markdown.
package reference
