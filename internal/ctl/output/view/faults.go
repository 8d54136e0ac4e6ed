package view

import (
	"time"

	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// faultLines returns a line for each fault of a node.
func faultLines(n *warrenv1.Node, now time.Time) (lines []string) {
	for _, f := range n.GetStatus().GetFaults() {
		lines = append(lines, reason.Fault(f, specs.FileSystemOf(n, f))+"; since "+when(f.GetSince(), now))
	}
	return lines
}
