// Package stackcopy decides how the copy of a stack differs from its original, so that it cannot harm
// the original or reach the outside.
//
// Start with isolate.go, which rewrites the content of a deploy. backup.go applies it to a backup, and
// guard.go refuses all other changes that it would have rewritten. The package writes nothing.
package stackcopy
