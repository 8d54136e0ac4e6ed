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
	stream, err := c.Client.Trust.WatchTrust(ctx, &warrenv1.WatchTrustRequest{})
	if err != nil {
		return err
	}
	defer stream.Close()
	other := func(m *warrenv1.PendingMember) bool {
		return m.GetRole() == warrenv1.Role_ROLE_AGENT && m.GetHostname() != renewed
	}
	for msg, err := range rpc.Messages(stream) {
		trust := msg.GetTrust()
		if err != nil || len(trust.GetAuthorities()) == 1 || slices.ContainsFunc(trust.GetPending(), other) {
			return err
		}
	}
	return nil
}
