// Package completion completes command lines in bash, zsh and fish.
//
// The scripts that it prints are only a few lines long. They call `warrenctl __complete` to get
// candidates, so completion always matches the installed program. The candidates for commands and
// flags come from the kong model. The names of services, nodes and tasks come from the manager,
// through a function that the caller provides.
//
// Start reading at Candidates.
package completion
