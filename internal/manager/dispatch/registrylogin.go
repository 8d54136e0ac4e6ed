package dispatch

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// GetRegistryLogin implements warrenv1connect.SessionServiceHandler.
func (d *Dispatcher) GetRegistryLogin(ctx context.Context, req *warrenv1.GetRegistryLoginRequest) (*warrenv1.GetRegistryLoginResponse, error) {
	s, registry := d.store.Snapshot(), specs.RegistryName(req.GetRegistry())
	secret := s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, registry))
	if secret == nil || !d.pullsFrom(s, caller.From(ctx).Name, registry) {
		return nil, connect.NewError(connect.CodeNotFound, "the cluster has no login for this registry, or no task of the node needs it")
	}
	value, err := d.openSecret(s, secret.GetMeta().GetId(), specs.CurrentVersion(secret).GetNumber())
	if err != nil {
		return nil, err
	}
	login := new(warrenv1.RegistryLogin)
	if err := proto.Unmarshal(value, login); err != nil {
		return nil, errors.New("the stored login for the registry is damaged") // err could contain a part of the password
	}
	if l, _ := d.current(); l != nil {
		l.nodeWriter.queueReceived(s, caller.From(ctx).Name, specs.ReceivedSecret(secret.GetMeta().GetId(), specs.CurrentVersion(secret).GetNumber()))
	}
	return &warrenv1.GetRegistryLoginResponse{Username: login.GetUsername(), Password: login.GetPassword()}, nil
}

// pullsFrom reports whether a task of the node that has not ended, or one that the node expects, uses an
// image of the registry.
func (d *Dispatcher) pullsFrom(s state.Snapshot, node, registry string) bool {
	for t := range s.TasksByNode(node) {
		template := s.Revision(t.GetServiceId(), t.GetRevision()).GetTask()
		if !lifecycle.Ended(t.GetStatus().GetState()) && specs.UsesRegistry(template, registry) {
			return true
		}
	}
	return slices.ContainsFunc(d.expectedImages(s, node), func(image string) bool { return specs.ImageRegistry(image) == registry })
}
