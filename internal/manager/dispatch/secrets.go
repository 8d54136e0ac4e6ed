package dispatch

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/lifecycle"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// OpenSecret returns the value of one version of a secret or a config.
type OpenSecret func(s state.Snapshot, secretID string, version uint64) ([]byte, error)

// WithSecrets sets the function that decrypts the secrets for the agents.
func WithSecrets(open OpenSecret) Option {
	return func(d *Dispatcher) { d.openSecret = open }
}

func noSecrets(state.Snapshot, string, uint64) ([]byte, error) {
	return nil, errors.New("this manager cannot decrypt secrets")
}

// secretVersions returns the current versions of the secrets that a task follows. A task follows a
// secret if it receives each new version while it runs, and not one fixed version.
func secretVersions(s state.Snapshot, task *warrenv1.TaskSpec) map[string]uint64 {
	var followed map[string]uint64
	for _, u := range task.GetContainer().GetSecrets() {
		if !specs.FollowsSecret(u) {
			continue
		}
		if followed == nil {
			followed = map[string]uint64{}
		}
		id := specs.SecretID(u.GetKind(), u.GetName())
		followed[id] = specs.CurrentVersion(s.Secret(id)).GetNumber()
	}
	return followed
}

// templateLabels returns the labels of the task's service if the task uses templates.
func templateLabels(s state.Snapshot, t *warrenv1.Task, spec *warrenv1.TaskSpec) map[string]string {
	for _, u := range spec.GetContainer().GetSecrets() {
		if s.Secret(specs.SecretID(u.GetKind(), u.GetName())).GetSpec().GetTemplate() {
			return s.Service(t.GetServiceId()).GetSpec().GetLabels()
		}
	}
	return nil
}

// versionsKey returns the versions as a text that can be compared.
func versionsKey(followed map[string]uint64) string {
	if len(followed) == 0 {
		return ""
	}
	parts := make([]string, 0, len(followed))
	for id, version := range followed {
		parts = append(parts, fmt.Sprintf("%s=%d", id, version))
	}
	slices.Sort(parts)
	return strings.Join(parts, " ")
}

// newSecrets returns the secret values that the tasks in m use and that the agent does not have
// yet. It also records which secrets these tasks use.
func (l *sentAssignments) newSecrets(s state.Snapshot, m *warrenv1.Assignments) []*warrenv1.SecretValue {
	var values []*warrenv1.SecretValue
	for _, v := range l.secretUsers.Apply(m) {
		value, err := l.openSecret(s, v.ID, v.Version)
		if s.Secret(v.ID).GetSpec().GetForBackups() {
			// A manager of an older version has accepted the service during an upgrade.
			err = errors.New("the secret is only for the managers")
		}
		if err != nil {
			// One value cannot be decrypted. Send the remaining values anyway. The agent then
			// reports which tasks wait for the missing value.
			l.logger.Error("a node does not receive a secret that its tasks use", "node", l.node, "error", err)
			continue
		}
		values = append(values, &warrenv1.SecretValue{Id: v.ID, Version: v.Version, Value: value, Template: s.Secret(v.ID).GetSpec().GetTemplate()})
	}
	return values
}

// sendSecrets sends values in messages of at most maxMessageBytes. A value that is larger than this
// is sent alone.
func sendSecrets(w messageStream, values []*warrenv1.SecretValue) error {
	for len(values) > 0 {
		count, size := 0, 0
		for count < len(values) && (count == 0 || size+proto.Size(values[count]) <= maxMessageBytes) {
			size += proto.Size(values[count])
			count++
		}
		if err := w.Send(&warrenv1.AttendResponse{Message: &warrenv1.AttendResponse_Secrets{
			Secrets: &warrenv1.SecretValues{Values: values[:count]},
		}}); err != nil {
			return err
		}
		values = values[count:]
	}
	return nil
}

// markSecretChange marks the tasks that follow a secret when the secret has a new version.
func (l *leadership) markSecretChange(now state.Snapshot, c state.Change) {
	before, _ := c.Before.(*warrenv1.Secret)
	after, _ := c.After.(*warrenv1.Secret)
	if specs.CurrentVersion(before).GetNumber() == specs.CurrentVersion(after).GetNumber() {
		return
	}
	id := after.GetMeta().GetId()
	for service := range now.Services() {
		if !slices.ContainsFunc(service.GetSpec().GetTask().GetContainer().GetSecrets(), func(u *warrenv1.SecretUse) bool {
			return specs.FollowsSecret(u) && specs.SecretID(u.GetKind(), u.GetName()) == id
		}) {
			continue
		}
		for task := range now.TasksByService(service.GetMeta().GetId()) {
			if s := l.session(task.GetNodeId()); s != nil && assigned(task) && !lifecycle.Ended(task.GetStatus().GetState()) {
				s.markTask(task.GetMeta().GetId())
			}
		}
	}
}
