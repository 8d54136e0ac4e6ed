package manager

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/backup/scheduled"
	"github.com/cuemby/warren/internal/manager/cluster/leadership"
	"github.com/cuemby/warren/internal/manager/loops"
	"github.com/cuemby/warren/internal/manager/loops/runner"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/requests/volumeops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/workers/newerimages"
	"github.com/cuemby/warren/internal/manager/workers/notifier"
)

// leaderWork returns the work that runs while this manager is the leader: the dispatcher, which
// serves agents, the backups of schedules, the search for newer images, the comparison of web
// requests, and the control loops.
func (m *Manager) leaderWork(since time.Time) []leadership.Work {
	release := volumeops.ReleaseVolumes(m.store, m.proposer("volumes"))
	backUp := func(ctx context.Context) error {
		// The commands and backups of the previous leader still block volumes. Release these
		// volumes first, because this leader's backups may need them.
		if err := release(ctx); err != nil {
			return err
		}
		return m.newBackups().Run(ctx)
	}
	images := newerimages.Worker{Checker: m.newerImages, Store: m.store, Proposer: m.proposer("images"), Logger: m.logger}
	work := []leadership.Work{m.dispatcher.Run, backUp, m.newAlerts().Run, images.Run, m.comparisons.Run, m.membership.TrackReachable}
	work = append(work, m.membership.RecordElection, m.membership.LeaveFullDisk, m.membership.PassLeadership, m.backupSets.Run)
	restores := restoreops.Finisher{Write: requests.Writer{Store: m.store, Proposer: m.proposer("restores")}, Exchange: m.exchange}
	work = append(work, restores.Work(), m.copies.RemoveExpired, m.routes.Run, m.history.RecordConditions, m.git.Run)
	needs := loops.Dependencies{
		NewID: id.New, LeadingSince: since, Build: admission.ThisBuild(), InUse: m.exchange.InUse,
		Mirrors: m.dispatcher.MirrorReports(),
	}
	for _, l := range loops.New(needs) {
		work = append(work, func(ctx context.Context) error {
			return runner.Run(ctx, m.store, m.proposer(l.Declare().Name), l, m.logger, m.metrics)
		})
	}
	return work
}

// newAlerts returns the worker that sends messages about problems.
func (m *Manager) newAlerts() *notifier.Worker {
	return notifier.New(notifier.Options{
		Store: m.store, Proposer: m.proposer("alerting"), Logger: m.logger,
		Sender: &notifier.Sender{Secret: m.authority.OpenSecret}, Sent: m.history.AlertsSent,
	})
}

// newBackups returns the worker that writes the backups of schedules.
func (m *Manager) newBackups() *scheduled.Worker {
	proposer := m.proposer("backups")
	return scheduled.New(scheduled.Options{
		Store: m.store, Proposer: proposer, Secret: m.authority.OpenSecret, Manager: m.identity.ID, Logger: m.logger,
		Stack: m.stackBackups.BackUp, Rehearse: m.copies.Rehearse,
		Volume: volumeops.NewBackUp(m.store, proposer, m.exchange),
		Cluster: func(w io.Writer, s state.Snapshot) error {
			key, ok := m.authority.ClusterKey()
			if !ok {
				return errors.New("create a backup: this manager does not have the cluster's key")
			}
			return backup.Take(w, s, key, time.Now())
		},
	})
}
