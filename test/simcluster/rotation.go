package simcluster

import (
	"context"
	"slices"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// AwaitRotation waits until a rotation of the CA has ended, or waits for the agent of another node
// than the named one.
func (c *Cluster) AwaitRotation(ctx context.Context, renewed string) error {
	other := func(m *warrenv1.PendingMember) bool {
		return m.GetRole() == warrenv1.Role_ROLE_AGENT && m.GetHostname() != renewed
	}
	return c.awaitTrust(ctx, func(t *warrenv1.Trust) bool {
		return len(t.GetAuthorities()) == 1 || slices.ContainsFunc(t.GetPending(), other)
	})
}

// AwaitRenewedManagers waits until all managers have a certificate of the newest CA.
func (c *Cluster) AwaitRenewedManagers(ctx context.Context) error {
	manager := func(m *warrenv1.PendingMember) bool { return m.GetRole() == warrenv1.Role_ROLE_MANAGER }
	return c.awaitTrust(ctx, func(t *warrenv1.Trust) bool { return !slices.ContainsFunc(t.GetPending(), manager) })
}

func (c *Cluster) awaitTrust(ctx context.Context, done func(*warrenv1.Trust) bool) error {
	stream, err := c.Client.Trust.WatchTrust(ctx, &warrenv1.WatchTrustRequest{})
	if err != nil {
		return err
	}
	defer stream.Close()
	for msg, err := range rpc.Messages(stream) {
		if err != nil || done(msg.GetTrust()) {
			return err
		}
	}
	return nil
}
