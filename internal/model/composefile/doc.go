// Package composefile writes Compose files. Export converts the specs of a stack, so that the dashboard
// can show settings and their changes in the format that users write. internal/ctl/input/compose reads
// Compose files.
//
// Start with Export in export.go. keys.go lists which field becomes which key. A field without a key
// becomes a comment, so the result never hides a difference between two specs.
package composefile
