package reason

import warrenv1 "github.com/cuemby/warren/proto/warren/v1"

// Requests returns a text that compares the web requests of two revisions.
func Requests(*warrenv1.RequestComparison) string { return "" }
