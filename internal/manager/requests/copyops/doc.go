// Package copyops makes copies of stacks, rehearses backups with them, and removes them when they expire.
//
// Start with copy.go. A copy is a restore (restoreops) of a backup that rules/stackcopy has rewritten.
package copyops
