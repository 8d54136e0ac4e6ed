// Package placement contains the rules for where tasks may run: constraints, platforms, and whether
// a node accepts new tasks at all.
//
// Start with Compile, which converts a service's placement to Rules. Rules.Admits reports whether a
// node fits. Rules.OnPlatform and Rules.Violated show why a node does not fit. The API checks
// users' input with Parse, which parses one constraint. Admits combines Compile and Rules.Admits,
// for a single node.
//
// RunsManager decides the role of a node, which constraints can name. The package does not count
// resources or choose nodes: the scheduler does this.
package placement
