package api

import (
	"context"
	"errors"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/trust/keyring"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// GetUnlockKey implements warrenv1connect.TrustServiceHandler.
func (h *trustService) GetUnlockKey(ctx context.Context, req *warrenv1.GetUnlockKeyRequest) (*warrenv1.GetUnlockKeyResponse, error) {
	key, err := h.authority.UnlockKey(ctx, req.GetRotate())
	if errors.Is(err, authority.ErrNoAutolock) {
		return nil, rpc.NewError(connect.CodeFailedPrecondition, err)
	}
	if err != nil {
		return nil, err
	}
	return &warrenv1.GetUnlockKeyResponse{Key: key.Text()}, nil
}

// Locker accepts the unlock key. *keyring.Ring implements it.
type Locker interface {
	// Unlock fails with keyring.ErrNotLocked, keyring.ErrWrongKey or keyring.ErrEarly.
	Unlock(k tokens.UnlockKey) error
}

// unlock unlocks l with the key in the request. If this fails, the returned error has the Connect
// code that fits the reason.
func unlock(l Locker, req *warrenv1.UnlockManagerRequest) error {
	key, err := tokens.ParseUnlockKey(req.GetKey())
	if err == nil {
		err = l.Unlock(key)
	}
	switch {
	case errors.Is(err, tokens.ErrNoUnlockKey):
		return rpc.NewError(connect.CodeInvalidArgument, err)
	case errors.Is(err, keyring.ErrNotLocked):
		return rpc.NewError(connect.CodeFailedPrecondition, err)
	case errors.Is(err, keyring.ErrWrongKey):
		return rpc.NewError(connect.CodePermissionDenied, err)
	case errors.Is(err, keyring.ErrEarly):
		return rpc.NewError(connect.CodeResourceExhausted, err)
	}
	return err
}
