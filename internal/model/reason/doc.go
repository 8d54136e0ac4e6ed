// Package reason converts reasons to text and errors to reasons. A reason is a code with data that
// explains why something is not as desired (proto/warren/v1/reason.proto).
//
// Start with Text. The code that finds the cause of a failure creates a Reason. An agent passes the
// reason on inside an Error. In the end, the reason is stored in the state, together with its text.
// Code that must react to a reason calls Of, OfIncident or OfRollout and reads the code, never the
// text. These functions also understand the data of released agents and managers, which wrote only
// text: legacy.go is the only file that searches texts for phrases.
package reason
