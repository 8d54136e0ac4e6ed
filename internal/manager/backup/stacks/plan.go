package stacks

import (
	"context"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/cuemby/warren/internal/manager/backup/content"
	"github.com/cuemby/warren/internal/manager/rules/stackdata"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// planTime limits how long the nodes may measure their data for a plan.
const planTime = 2 * time.Minute

// Plan returns what a backup of a stack would contain. Data that cannot be reached now gets a warning.
func (r *Runner) Plan(ctx context.Context, stack string) *warrenv1.DryRunStackBackupResponse {
	ctx, cancel := context.WithTimeout(ctx, planTime)
	defer cancel()
	s := r.o.Store.Snapshot()
	parts, warnings := stackdata.Of(s, stack)
	res := &warrenv1.DryRunStackBackupResponse{}
	var asked []stackdata.Part
	for _, p := range parts {
		res.Parts = append(res.Parts, p.BackupPart)
		switch err := checkPart(s, p); {
		case isSkipped(p):
		case err != nil:
			warnings = append(warnings, "a backup would fail now: "+err.Error())
		default:
			asked = append(asked, p)
		}
	}
	nodes := byNode(asked)
	ofNodes := make([][]string, len(nodes))
	var asking sync.WaitGroup
	for i, n := range nodes {
		asking.Go(func() {
			var err error
			if ofNodes[i], err = n.plan(ctx, r.o); err != nil {
				ofNodes[i] = []string{fmt.Sprintf("the plan is incomplete: %v", err)}
			}
		})
	}
	asking.Wait()
	res.Warnings = slices.Concat(warnings, slices.Concat(ofNodes...), unsafeRecoveries(content.Of(s, stack).GetSpec()))
	return res
}

// unsafeRecoveries warns of MariaDB without a backup command. docs/design/backups.md has the reason.
func unsafeRecoveries(stack *warrenv1.StackSpec) (warnings []string) {
	for _, spec := range stack.GetServices() {
		image := path.Base(specs.ImageRepository(spec.GetTask().GetContainer().GetImage()))
		frozen := func(m *warrenv1.Mount) bool { return specs.BackupMethod(spec, m) == 0 }
		if image == "mariadb" && len(spec.GetBackup().GetCommand()) == 0 &&
			slices.ContainsFunc(slices.Collect(specs.WrittenMounts(spec.GetTask())), frozen) {
			warnings = append(warnings, spec.GetName()+": in rare cases, a busy MariaDB cannot recover from a copy of its files: "+
				"give it a backup-command, as `warrenctl help backups` shows")
		}
	}
	return warnings
}

func (n *node) plan(ctx context.Context, o Options) (warnings []string, err error) {
	if err := n.open(ctx, o); err != nil {
		return nil, err
	}
	defer n.stream.Close()
	err = n.stream.Send(ctx, &warrenv1.RelayResponse{BackupStep: warrenv1.BackupStep_BACKUP_STEP_PLAN})
	for err == nil && !n.last.GetDone() {
		var m *warrenv1.RelayRequest
		m, err = n.stream.Receive(ctx)
		n.last = m.GetBackup()
	}
	if err != nil {
		return nil, n.failure(err)
	}
	return n.takeResults()
}
