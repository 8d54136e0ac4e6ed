package stacks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxWarning limits the length of a node's warning, in bytes.
const maxWarning = 500

// node is a node with parts of the backup.
type node struct {
	parts   []stackdata.Part
	purpose *warrenv1.BackUpPurpose
	stream  sets.Stream
	session *sets.Session
	last    *warrenv1.BackupReport // the last report in the present step
}

// byNode groups parts by their nodes.
func byNode(parts []stackdata.Part) (nodes []*node) {
	for _, p := range parts {
		i := slices.IndexFunc(nodes, func(n *node) bool { return n.parts[0].NodeID == p.NodeID })
		if i < 0 {
			i, nodes = len(nodes), append(nodes, &node{purpose: &warrenv1.BackUpPurpose{}})
		}
		nodes[i].parts = append(nodes[i].parts, p)
		nodes[i].purpose.Parts = append(nodes[i].purpose.Parts, &warrenv1.NodeBackupPart{
			Data: p.Data, Method: p.GetMethod(), TaskId: p.Task.GetMeta().GetId(), Command: p.Command,
			Repository: &warrenv1.RepositoryAccess{Name: p.GetRepository()},
		})
	}
	return nodes
}

func (n *node) open(ctx context.Context, o Options) (err error) {
	n.stream, err = o.Open(ctx, n.parts[0].NodeID, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_BackUp{BackUp: n.purpose}})
	return n.failure(err)
}

// failure adds the name of the node to an error, which may be nil.
func (n *node) failure(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, io.EOF):
		err = errors.New("its agent has ended the backup early")
	}
	return fmt.Errorf("save the data of node %s: %w", n.parts[0].GetNode(), err)
}

// step sends a step to all nodes, and waits until all have completed it or one has failed. It reports the
// progress unless `activity` is empty.
func (a *attempt) step(ctx context.Context, step warrenv1.BackupStep, activity string) error {
	a.announce(activity)
	group, ctx := errgroup.WithContext(ctx)
	for _, n := range a.nodes {
		group.Go(func() error {
			// Ignore the error of Send. If the stream has failed, Receive returns the cause. Before
			// that, Receive returns the agent's report that marks the failure as final, if there is
			// one.
			_ = n.stream.Send(ctx, &warrenv1.RelayResponse{BackupStep: step})
			for final := false; ; {
				report, err := n.session.Receive(ctx)
				switch {
				case err != nil && final:
					return targets.Finalf("%w", n.failure(err))
				case err != nil:
					return n.failure(err)
				}
				final = final || report.GetFinal()
				if a.received(n, report, activity); report.GetDone() && !final {
					return nil
				}
			}
		})
	}
	return group.Wait()
}

// announce begins an activity. No step may be running.
func (a *attempt) announce(activity string) {
	a.stall.Reset(stallTime)
	for _, n := range a.nodes {
		n.last = nil
	}
	if activity != "" {
		a.report(&warrenv1.BackupProgress{Activity: activity})
	}
}

// received notes the report of a node, and reports the progress of all nodes.
func (a *attempt) received(from *node, report *warrenv1.BackupReport, activity string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if report.GetDoneBytes() != from.last.GetDoneBytes() {
		a.stall.Reset(stallTime)
	}
	if report.GetDone() {
		size := max(report.GetDoneBytes(), from.last.GetDoneBytes(), from.last.GetTotalBytes())
		report.DoneBytes, report.TotalBytes = size, size
	}
	if from.last = report; activity == "" {
		return
	}
	sum, known := &warrenv1.BackupProgress{Activity: activity}, true
	for _, n := range a.nodes {
		sum.DoneBytes += n.last.GetDoneBytes()
		sum.TotalBytes += n.last.GetTotalBytes()
		known = known && (n.last.GetDone() || n.last.GetTotalBytes() > 0)
	}
	if !known {
		sum.TotalBytes = 0
	}
	a.report(sum)
}

// takeResults copies the results in the node's last report to its parts.
func (n *node) takeResults() (warnings []string, err error) {
	if got := len(n.last.GetResults()); got != len(n.parts) {
		return nil, n.failure(fmt.Errorf("its agent has reported %d of %d parts", got, len(n.parts)))
	}
	for i, result := range n.last.GetResults() {
		p, method := n.parts[i], result.GetMethod()
		if method <= 0 || method > warrenv1.BackupMethod_BACKUP_METHOD_NONE ||
			(method == warrenv1.BackupMethod_BACKUP_METHOD_COMMAND) != (p.Data == nil) {
			return nil, n.failure(fmt.Errorf("its agent has reported the method %v for %s", method, p))
		}
		p.Method, p.Snapshot, p.Unwritten = method, result.GetSnapshot(), result.GetUnwritten()
		p.SizeBytes, p.AddedBytes, p.File = result.GetSizeBytes(), result.GetAddedBytes(), result.GetFile()
		p.NeededBytes, p.FreeBytes = result.GetNeededBytes(), result.GetFreeBytes()
		if text := texts.Shorten(texts.Clean(result.GetWarning(), false), maxWarning); text != "" {
			warnings = append(warnings, fmt.Sprintf("%s on node %s: %s", p, p.GetNode(), text))
		}
	}
	return warnings, nil
}
