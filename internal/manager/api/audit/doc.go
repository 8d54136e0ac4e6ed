// Package audit records who has changed what. It writes one record for each call that changes
// something (the write option in proto/warren/v1), whether the call succeeded or was refused.
//
// Start with Log. It is an interceptor of the API, and runs before all interceptors that can refuse
// a call. It is also a handler around the API, for calls that cannot be decoded. Records are
// written to the manager's log with audit=true and, if configured, to a separate file. A manager
// that forwards a call records nothing. The manager that answers the call records it, with the
// original caller. A record contains only names and ids from the request (object.go), never a whole
// message.
package audit
