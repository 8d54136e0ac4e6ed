package volumeops

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/mirrorwire"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// formatTimeout limits how long the node may take to create the new copy and its file system.
	// Each GiB adds formatTimePerGiB, because a new logical volume is filled with zeros first.
	formatTimeout, formatTimePerGiB = 10 * time.Minute, 30 * time.Second
	// problemTimeout is how long the node may report a problem with the new copy before the
	// conversion fails. The node retries meanwhile.
	problemTimeout = 30 * time.Second
	// switchTimeout limits how long the tasks stay stopped after the last file was copied.
	switchTimeout = time.Minute
	// cleanupTimeout limits how long a conversion waits until the nodes have deleted the copies of
	// a failed conversion.
	cleanupTimeout = 30 * time.Second
)

// conversion turns plain volumes into mirrored ones. The node with a plain copy copies the files
// into the new file system, in several passes like a move. The plain copy has a hold during the
// whole conversion. The control loop switches to the mirror in one transaction, and only while this
// hold exists. If the hold ends first, the control loop deletes the mirror. So after any failure,
// each volume is either converted, or tasks use its plain copy with all its data.
type conversion struct {
	*volumeMove
	// wanted has the name, the size and the chosen node of each volume.
	wanted []*warrenv1.MirrorVolumeRequest
}

// newConversion returns a conversion that reports its progress with `send`. It first waits until the
// nodes have deleted what earlier conversions of the volumes have left. The caller must release the hold.
func (h *Handler) newConversion(
	ctx context.Context, wanted []*warrenv1.MirrorVolumeRequest, send func(*warrenv1.MirrorVolumeResponse) error,
) *conversion {
	c := &conversion{wanted: wanted, volumeMove: &volumeMove{service: h, hold: h.newHold(warrenv1.VolumeOperation_VOLUME_OPERATION_MIRROR)}}
	c.report = func(m *warrenv1.MoveVolumeResponse) error {
		res := &warrenv1.MirrorVolumeResponse{
			Phase: m.GetPhase(), CopiedBytes: m.GetCopiedBytes(), TotalBytes: m.GetTotalBytes(),
			Downtime: m.GetDowntime(), StoppedAt: m.GetStoppedAt(), Tasks: m.GetTasks(),
		}
		if m.GetPhase() == warrenv1.MovePhase_MOVE_PHASE_DONE {
			res.Warnings = c.warnings(h.Store.Snapshot())
		}
		return send(res)
	}
	cleaning, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	h.awaitState(cleaning, func(s state.Snapshot) bool {
		return !slices.ContainsFunc(wanted, func(req *warrenv1.MirrorVolumeRequest) bool {
			m := s.Mirror(s.VolumeByName(req.GetName()).GetMeta().GetId())
			return m != nil && isAbandoned(s, m)
		})
	})
	return c
}

// convert implements MirrorVolume for a plain volume.
func (h *Handler) convert(ctx context.Context, req *warrenv1.MirrorVolumeRequest, send func(*warrenv1.MirrorVolumeResponse) error) error {
	c := h.newConversion(ctx, []*warrenv1.MirrorVolumeRequest{req}, send)
	defer c.hold.release(ctx)
	switch after, err := h.Write.Do(ctx, c.begin); {
	case err != nil:
		return err
	case req.GetDryRun():
		return send(&warrenv1.MirrorVolumeResponse{Phase: warrenv1.MovePhase_MOVE_PHASE_DONE, Warnings: c.warnings(after)})
	}
	return c.run(ctx)
}

// warnings returns the distinct results of mirrorWarnings for all volumes.
func (c *conversion) warnings(s state.Snapshot) (all []string) {
	var names []string
	for _, req := range c.wanted {
		names = append(names, req.GetName())
	}
	for _, name := range names {
		for _, warning := range mirrorWarnings(s, s.VolumeByName(name).GetMeta().GetId(), names...) {
			if !slices.Contains(all, warning) {
				all = append(all, warning)
			}
		}
	}
	return all
}

// isAbandoned reports whether a mirror is left from a conversion that has failed.
func isAbandoned(s state.Snapshot, m *warrenv1.Mirror) bool {
	v := mirrorwire.Volume(m)
	return v.Plain() && s.VolumeCopy(v.Volume, v.Writer.Node).GetHold().GetId() != v.Import
}

// run copies the files, stops the tasks, and waits until they run on the mirrored volumes.
func (c *conversion) run(ctx context.Context) error {
	if len(c.copies) == 0 {
		return c.report(c.result(ctx, nil, nil, nil, time.Time{}))
	}
	if err := c.send(warrenv1.MovePhase_MOVE_PHASE_COPYING); err != nil {
		return err
	}
	copying, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, plain := range c.copies {
		go c.watch(copying, plain, cancel)
	}
	slots, broken, stoppedAt, err := c.copyFiles(copying)
	if err == nil {
		switching, stop := context.WithTimeoutCause(copying, switchTimeout, refusal.NotPossible("a node has not completed its mirrored volume in time"))
		defer stop()
		c.service.awaitState(switching, func(s state.Snapshot) bool { return len(c.unconverted(s)) == 0 })
		err = context.Cause(switching)
	}
	if copying.Err() != nil {
		err = context.Cause(copying)
	}
	// Release the hold before checking the result, because the control loop can complete the
	// conversion for as long as the hold exists.
	c.close()
	c.hold.release(ctx)
	if plain := c.unconverted(c.service.Store.Snapshot()); len(plain) > 0 {
		return conversionError(plain, err)
	}
	if err := c.send(warrenv1.MovePhase_MOVE_PHASE_STARTING); err != nil {
		return err
	}
	return c.report(c.result(ctx, slots, slots, broken, stoppedAt))
}

// conversionError adds the names of the volumes that were not converted to an error for users.
func conversionError(plain []string, err error) error {
	refused, is := errors.AsType[*refusal.Error](err)
	switch {
	case !is:
		return err
	case len(plain) == 1:
		return refusal.Errorf(refused.Kind, "volume %s stays a plain volume with all its data: %v", plain[0], err)
	}
	return refusal.Errorf(refused.Kind, "the volumes %s stay plain volumes with all their data: %v", strings.Join(plain, ", "), err)
}

// unconverted returns the names of the volumes that are still plain.
func (c *conversion) unconverted(s state.Snapshot) (names []string) {
	for _, plain := range c.copies {
		if !s.Volume(plain.GetVolumeId()).GetSpec().GetMirrored() {
			names = append(names, plain.GetVolumeName())
		}
	}
	return names
}

// copyFiles makes the nodes copy the files while the tasks run. Then it stops the tasks, and makes
// the nodes copy the last changes.
func (c *conversion) copyFiles(ctx context.Context) (slots []string, broken map[string]bool, stoppedAt time.Time, err error) {
	h := c.service
	for _, plain := range c.copies {
		from, err := h.open(ctx, plain.GetNodeId(), &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_ImportVolume{
			ImportVolume: &warrenv1.ImportVolumePurpose{VolumeId: plain.GetVolumeId(), HoldId: c.hold.hold.GetId()},
		}})
		if err != nil {
			return nil, nil, stoppedAt, err
		}
		c.transfers = append(c.transfers, &volumeTransfer{from: from})
	}
	if err = c.copyWhileRunning(ctx); err == nil {
		err = c.send(warrenv1.MovePhase_MOVE_PHASE_STOPPING)
	}
	if err == nil {
		broken, stoppedAt = brokenSlots(h.Store.Snapshot(), c.copies), time.Now()
		slots, err = c.hold.stopTasks(ctx, c.copies)
	}
	for _, t := range c.transfers { // the nodes work at the same time
		if err == nil {
			err = h.send(ctx, t.from, &warrenv1.RelayResponse{SendChanges: true, Done: true})
		}
	}
	for _, t := range c.transfers {
		if err == nil {
			err = c.pass(ctx, t, warrenv1.MovePhase_MOVE_PHASE_FINISHING)
		}
	}
	return slots, broken, stoppedAt, err
}

// watch runs until ctx ends. It calls `fail` if the conversion of a plain copy can no longer succeed.
func (c *conversion) watch(ctx context.Context, plain *warrenv1.VolumeCopy, fail func(error)) {
	h, id, node := c.service, plain.GetVolumeId(), plain.GetNodeId()
	host, size := h.Store.Snapshot().Hostname(node), h.Store.Snapshot().Mirror(id).GetRecord().GetSizeBytes()
	timeout := formatTimeout + time.Duration(size>>30)*formatTimePerGiB
	began, deadline := time.Now(), time.NewTimer(timeout)
	defer deadline.Stop()
	var problemSince time.Time
	for {
		changed := h.Store.Changed()
		s := h.Store.Snapshot()
		m := s.Mirror(id)
		problem, writer := m.GetStatus().GetProblems()[node], m.GetRecord().GetWriter().GetNodeId()
		troubled := node
		if problem == "" && !h.Mirrors.Of(id)[node].GetPrimary() { // the writer may wait for the second copy
			if peer := m.GetRecord().GetPeer().GetNodeId(); m.GetStatus().GetProblems()[peer] != "" {
				troubled, problem = peer, m.GetStatus().GetProblems()[peer]
			}
		}
		switch {
		case s.Volume(id).GetSpec().GetMirrored():
			return
		case !c.hold.stillHolds(refreshed(s, plain)):
			fail(errHoldLost)
		case m.GetRecord().GetDeleted() || writer != node:
			fail(refusal.Errorf(refusal.Changed, "the new copy on node %s has failed: try again", host))
		case problem != "":
			problemSince = cmp.Or(problemSince, time.Now())
			deadline.Reset(problemTimeout - time.Since(problemSince))
		case !h.Mirrors.Of(id)[node].GetPrimary():
			problemSince = time.Time{}
			deadline.Reset(timeout - time.Since(began))
		default:
			problemSince = time.Time{}
			deadline.Stop()
		}
		select {
		case <-changed:
		case <-deadline.C:
			if problem != "" || !h.Mirrors.Of(id)[node].GetPrimary() {
				fail(refusal.NotPossible("node %s cannot create its copy: %s", s.Hostname(troubled),
					cmp.Or(problem, "`journalctl -u warren-mirror` on the node shows why")))
			}
		case <-ctx.Done():
			return
		}
	}
}
