package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// restoreLatest lets the managers restore the newest scheduled backup, and then follows the start of
// the services that use the volume.
func (c *VolumeRestore) restoreLatest(ctx context.Context, s *Session) error {
	stream, err := s.Volumes.RestoreLatestBackup(ctx, &warrenv1.RestoreLatestBackupRequest{Start: c.start()})
	if err != nil {
		return err
	}
	defer stream.Close()
	meter := newMeter(s.Err, "restored")
	defer meter.end()
	var last *warrenv1.RestoreLatestBackupResponse
	var pace progress.Pace
	for msg, err := range rpc.Messages(stream) {
		if err != nil {
			return err
		}
		b := msg.GetBackup()
		if last == nil {
			s.Err.Printf("Restoring %s", view.LastBackup(b, s.Now()))
		}
		last = msg
		meter.show(msg.GetSentBytes(), b.GetSizeBytes())
		step := fmt.Sprintf("%d %% restored", 100*msg.GetSentBytes()/max(1, b.GetSizeBytes()))
		if !s.Err.Terminal && msg.GetSentBytes() > 0 && msg.GetResult() == nil && pace.Due(step, s.Now()) {
			s.Err.Printf("%s: %s", c.Volume, step)
		}
	}
	meter.end()
	if last.GetResult() == nil {
		return errors.New("the manager ended the restore before it was complete: `warrenctl volume inspect` shows where the volume is")
	}
	if err := c.report(s, last.GetResult()); err != nil {
		return err
	}
	if len(last.GetResumed()) > 0 {
		s.Err.Printf("Resumed the schedule %s.", strings.Join(last.GetResumed(), ", "))
	}
	return s.awaitServices(ctx, LookOn{Detach: c.Detach, Monitor: time.Second}, last.GetResult().GetServices())
}

// workingUsers returns the services that use a volume and work now. It ignores errors, because the command
// that needs the volume reports them.
func (s *Session) workingUsers(ctx context.Context, volume string) []string {
	res, _ := s.Volumes.GetVolume(ctx, &warrenv1.GetVolumeRequest{Name: volume})
	return slices.DeleteFunc(res.GetEntry().GetServices(), func(name string) bool {
		res, _ := s.Services.GetService(ctx, &warrenv1.GetServiceRequest{Ref: name})
		return res.GetEntry().GetCondition().GetState() != warrenv1.ConditionState_CONDITION_STATE_WORKING ||
			specs.IsJob(res.GetEntry().GetService().GetSpec())
	})
}

// awaitServices waits until services work again whose tasks a command has stopped.
func (s *Session) awaitServices(ctx context.Context, look LookOn, names []string) error {
	targets, failed := collect(names, func(name string) (progress.Target, error) {
		res, err := s.Services.GetService(ctx, &warrenv1.GetServiceRequest{Ref: name})
		return target(res.GetEntry().GetService()), err
	})
	return errors.Join(failed, look.follow(ctx, s, targets))
}
