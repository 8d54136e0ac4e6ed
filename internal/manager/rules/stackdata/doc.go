// Package stackdata decides which data belongs to a stack, and what the state says about its backups.
//
// Start with Of in parts.go. The package only reads the state: it never asks a node or a target.
package stackdata
