// Package exec gives users access to the tasks of this node: it runs programs in their containers,
// connects users to their programs, copies files, and forwards connections to their ports.
//
// Start with Server. Each of its methods serves one kind of stream that a manager requests for a
// user. When the stream ends, nothing that the method has started remains on the node. The managers
// have checked the user's permission already.
package exec
