// Package noderoles is the control loop that finds out which nodes are managers, for the constraint
// node.role. A node is a manager if its machine also runs a manager of the cluster.
//
// Start with placement.RunsManager.
package noderoles
