// Package stackcopy decides how the copy of a stack differs from its original, so that the copy
// cannot harm the original or reach the outside.
//
// Start with Isolate (isolate.go), which rewrites the content of a deploy. backup.go applies
// Isolate to a backup. guard.go checks all other changes to a copy, and refuses the settings that
// Isolate would have rewritten. The package writes nothing.
package stackcopy
