package images

import (
	"context"
	"time"

	"github.com/containerd/containerd/v2/core/leases"
)

// Each run of the agent ends the leases that it has created. If the agent was killed, its next run
// ends them. If the agent never runs again, the leases expire.
const (
	leaseExpiry    = 24 * time.Hour
	endLeaseAtMost = 10 * time.Second
	labelRun       = "warren.run" // of leases: the run of the agent that created the lease
)

func (s *Store) leaseOptions() []leases.Opt {
	return []leases.Opt{leases.WithRandomID(), leases.WithExpiration(leaseExpiry), leases.WithLabel(labelRun, s.run)}
}

// withLease returns a context with a lease. Until done is called, the lease protects everything
// that is created with this context from containerd's garbage collector.
func (s *Store) withLease(ctx context.Context) (leased context.Context, done func(), err error) {
	if _, has := leases.FromContext(ctx); has {
		return ctx, func() {}, nil
	}
	// If ctx were canceled during this call, containerd could create the lease nevertheless, and nobody
	// would end it.
	lease, err := s.client.LeasesService().Create(context.WithoutCancel(ctx), s.leaseOptions()...)
	if err != nil {
		return nil, nil, err
	}
	return leases.WithLease(ctx, lease.ID), func() {
		// End the lease even if ctx was canceled. Otherwise a canceled pull would keep its content
		// for a day.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endLeaseAtMost)
		defer cancel()
		if err := s.client.LeasesService().Delete(ctx, lease); err != nil {
			s.logger.Debug("a lease was left to expire", "error", err)
		}
	}, nil
}

// endStaleLeases ends the leases of earlier runs of the agent that were killed.
func (s *Store) endStaleLeases(ctx context.Context) error {
	manager := s.client.LeasesService()
	all, err := manager.List(ctx)
	if err != nil {
		return err
	}
	for _, lease := range all {
		if run := lease.Labels[labelRun]; run == "" || run == s.run {
			continue // not an agent's lease, or still in use
		}
		if err := manager.Delete(ctx, lease); err != nil {
			return err
		}
	}
	return nil
}
