package command

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/model/clusterspec"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Managers of commit b817fa5b have neither calls nor rules for receivers of alerts. The functions in
// this file change the cluster's settings and the secret instead, in separate calls.

func (s *Session) addToSettings(ctx context.Context, receiver *warrenv1.AlertReceiver, secret string) error {
	if broken := clusterspec.CheckReceiver(receiver, ""); len(broken) > 0 {
		return failure.Usagef("%s", broken[0].Message)
	}
	secrets := &secretWriter{session: s}
	if secret != "" {
		receiver.Secret = secrets.add("alert-"+receiver.GetName(), secret)
	}
	err := s.changeSettings(ctx, func(spec *warrenv1.ClusterSpec) error {
		if clusterspec.Receiver(spec, receiver.GetName()) != nil {
			return failure.Usagef("there is a receiver %s already: choose another name, or run `warrenctl alert rm %[1]s`", receiver.GetName())
		}
		spec.Alerts = append(spec.Alerts, receiver)
		return secrets.write(ctx)
	})
	if err != nil {
		return errors.Join(err, secrets.undo(ctx))
	}
	return nil
}

func (s *Session) pauseInSettings(ctx context.Context, name string, paused bool) error {
	return s.changeReceiver(ctx, name, func(_ *warrenv1.ClusterSpec, r *warrenv1.AlertReceiver) { r.Paused = paused })
}

func (s *Session) removeFromSettings(ctx context.Context, name string) error {
	secret := ""
	err := s.changeReceiver(ctx, name, func(spec *warrenv1.ClusterSpec, r *warrenv1.AlertReceiver) {
		secret = r.GetSecret()
		spec.Alerts = slices.DeleteFunc(spec.Alerts, func(other *warrenv1.AlertReceiver) bool { return other == r })
	})
	if err != nil || secret == "" {
		return err
	}
	_, err = s.Secrets.DeleteSecret(ctx, &warrenv1.DeleteSecretRequest{Kind: secretKind, Name: secret})
	if connect.CodeOf(err) == connect.CodeNotFound {
		return nil
	}
	return err
}

func (s *Session) changeReceiver(ctx context.Context, name string, change func(*warrenv1.ClusterSpec, *warrenv1.AlertReceiver)) error {
	return s.changeSettings(ctx, func(spec *warrenv1.ClusterSpec) error {
		r := clusterspec.Receiver(spec, name)
		if r == nil {
			return failure.Usagef("there is no receiver %s: list them with `warrenctl alert ls`", name)
		}
		change(spec, r)
		return nil
	})
}

func (s *Session) changeSettings(ctx context.Context, change func(*warrenv1.ClusterSpec) error) error {
	return retry(func() error {
		res, err := s.Client.Cluster.GetCluster(ctx, &warrenv1.GetClusterRequest{})
		if err != nil {
			return err
		}
		spec := proto.CloneOf(res.GetCluster().GetSpec())
		if err := change(spec); err != nil {
			return err
		}
		_, err = s.Client.Cluster.UpdateCluster(ctx, &warrenv1.UpdateClusterRequest{Spec: spec, Version: res.GetCluster().GetMeta().GetVersion()})
		return err
	})
}
