package secrets

import (
	"context"
	"maps"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Configure applies the cluster's setting that says where nodes keep secret values: only in memory,
// or also on disk, encrypted. It does not block.
func (s *Store) Configure(where warrenv1.SecretsOnNodes) {
	if where == warrenv1.SecretsOnNodes_SECRETS_ON_NODES_UNSPECIFIED {
		where = warrenv1.SecretsOnNodes_SECRETS_ON_NODES_MEMORY
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.where = where
	s.wakeKeeper()
}

// Forget deletes all values, also on disk. It is called when the node has left its cluster.
func (s *Store) Forget() error {
	s.Configure(warrenv1.SecretsOnNodes_SECRETS_ON_NODES_MEMORY)
	s.Apply(&warrenv1.Assignments{Full: true})
	if s.SealedDir == "" {
		return nil
	}
	return s.disk.remove()
}

// wakeKeeper makes Run update the values on disk.
func (s *Store) wakeKeeper() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run reads the values that the node has on disk, so that tasks can start without a manager after a
// reboot. Then it updates the disk after each change, until ctx ends.
func (s *Store) Run(ctx context.Context) {
	if s.SealedDir == "" {
		return
	}
	values, err := s.disk.load(ctx)
	if err != nil {
		s.Logger.Warn("cannot read the secrets on the node's disk; tasks wait until a manager sends them", "error", err)
	}
	if len(values) > 0 {
		s.restore(values)
	}
	for {
		select {
		case <-s.wake:
		case <-ctx.Done():
			return
		}
		if err := s.keep(ctx); err != nil && ctx.Err() == nil {
			s.Logger.Error("cannot update the secrets on the node's disk; after a reboot, tasks may wait for a manager", "error", err)
		}
	}
}

// restore adds values that were read from the disk. It does not replace values that a manager has
// sent since the agent started.
func (s *Store) restore(values []*warrenv1.SecretValue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range values {
		if id := (specs.SecretVersion{ID: v.GetId(), Version: v.GetVersion()}); s.values[id] == nil {
			s.values[id] = v
		}
	}
	s.announce()
}

// keep updates the values on disk. If the cluster's setting allows values only in memory, keep
// deletes all values from the disk.
func (s *Store) keep(ctx context.Context) error {
	s.mu.Lock()
	where, values := s.where, maps.Clone(s.values)
	s.mu.Unlock()
	switch where {
	case warrenv1.SecretsOnNodes_SECRETS_ON_NODES_ENCRYPTED:
		return s.disk.save(ctx, values)
	case warrenv1.SecretsOnNodes_SECRETS_ON_NODES_MEMORY:
		return s.disk.remove()
	}
	return nil // no manager has sent the setting yet
}
