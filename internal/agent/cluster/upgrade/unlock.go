package upgrade

import (
	"context"
	"fmt"
	"net"
	"net/http"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// unlock gives the manager on this machine the cluster's unlock key, if the manager waits for it.
func unlock(ctx context.Context, socket, key string) error {
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	defer transport.CloseIdleConnections()
	manager := warrenv1connect.NewManagerServiceClient(rpc.NewClient(&http.Client{Transport: transport}, "http://manager"))
	now, err := manager.GetManager(ctx, &warrenv1.GetManagerRequest{})
	if err == nil && now.GetState() == warrenv1.ManagerState_MANAGER_STATE_LOCKED {
		_, err = manager.UnlockManager(ctx, &warrenv1.UnlockManagerRequest{Key: key})
	}
	if err != nil {
		return fmt.Errorf("unlock the manager on this machine: %w", err)
	}
	return nil
}
