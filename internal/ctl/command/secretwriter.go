package command

import (
	"context"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const secretKind = warrenv1.SecretKind_SECRET_KIND_SECRET

// SecretWriter creates secrets together, and removes them again if a later step fails.
type SecretWriter struct {
	Session *Session
	// Schedule is the name of an existing schedule whose own secrets may change. They change only in Commit.
	Schedule string
	updates  []*warrenv1.UpdateSecretRequest
	secrets  []*warrenv1.CreateSecretRequest
	created  []string
}

// Add adds a secret to the list of secrets that Write creates. It returns the secret's
// name.
func (w *SecretWriter) Add(name, value string) string {
	w.secrets = append(w.secrets, &warrenv1.CreateSecretRequest{Spec: &warrenv1.SecretSpec{Kind: secretKind, Name: name, ForBackups: true}, Value: []byte(value)})
	return name
}

// Write creates the secrets. If a secret already exists, for example because a deleted schedule has
// left it, it gets the new value. The method changes nothing if a service or another schedule uses
// one of the secrets.
func (w *SecretWriter) Write(ctx context.Context) error {
	for _, req := range w.secrets {
		if err := w.checkUnused(ctx, req.GetSpec().GetName()); err != nil {
			return err
		}
	}
	for _, req := range w.secrets {
		name := req.GetSpec().GetName()
		_, err := w.Session.Secrets.CreateSecret(ctx, req)
		switch connect.CodeOf(err) {
		case connect.CodeAlreadyExists:
			w.updates, err = append(w.updates, &warrenv1.UpdateSecretRequest{Kind: secretKind, Name: name, Value: req.GetValue()}), nil
		default:
			if err == nil {
				w.created = append(w.created, name)
			}
		}
		if err != nil {
			return err
		}
	}
	if w.Schedule != "" {
		return nil
	}
	return w.Commit(ctx)
}

// Commit gives the existing secrets their new values, unless Write has done so.
func (w *SecretWriter) Commit(ctx context.Context) error {
	updates := w.updates
	w.updates = nil
	return ForEach(updates, func(req *warrenv1.UpdateSecretRequest) error {
		_, err := w.Session.Secrets.UpdateSecret(ctx, req)
		return err
	})
}

// checkUnused returns an error if a service or a schedule uses the secret with this name. A new
// value would restart the tasks of the service, and encrypt the backups of the schedule with a
// passphrase that their owner does not have.
func (w *SecretWriter) checkUnused(ctx context.Context, name string) error {
	res, err := w.Session.Secrets.GetSecret(ctx, &warrenv1.GetSecretRequest{Kind: secretKind, Name: name})
	if connect.CodeOf(err) == connect.CodeNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	users := res.GetEntry().GetServices()
	schedules, err := Schedules.All(ctx, w.Session)
	if err != nil {
		return err
	}
	for _, schedule := range schedules {
		for id := range specs.ScheduleSecrets(schedule.GetSpec()) {
			if id == specs.SecretID(secretKind, name) && schedule.GetSpec().GetName() != w.Schedule {
				users = append(users, schedule.GetSpec().GetName())
				break
			}
		}
	}
	if len(users) > 0 && w.Schedule != "" {
		return fmt.Errorf("secret %s is also used by %s: leave out its value, or change it for all with "+
			"`warrenctl secret update %[1]s FILE`", name, strings.Join(users, ", "))
	}
	if len(users) > 0 {
		return fmt.Errorf("secret %s already exists, and is used by %s: choose another name for the schedule with --name", name, strings.Join(users, ", "))
	}
	return nil
}

// Undo removes the secrets that Write has created.
func (w *SecretWriter) Undo(ctx context.Context) error {
	return ForEach(w.created, func(name string) error {
		_, err := w.Session.Secrets.DeleteSecret(ctx, &warrenv1.DeleteSecretRequest{Kind: secretKind, Name: name})
		return err
	})
}
