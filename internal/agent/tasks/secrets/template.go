package secrets

import (
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/agent/runtime/ocispec"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// expand completes a template for one task.
func (s *Store) expand(a *warrenv1.Assignment, v *warrenv1.SecretValue) ([]byte, error) {
	template, err := specs.ParseSecretTemplate(v.GetId(), string(v.GetValue()))
	if err != nil {
		return nil, fmt.Errorf("read the template in %s: %w", v.GetId(), err)
	}
	names := s.names(a)
	text, err := template.Execute(names, func(function, argument string) (string, error) {
		value, err := s.call(a, function, argument, names)
		return string(value), err // without the argument, which a template can compute from a secret
	})
	if err != nil {
		return nil, fmt.Errorf("fill in the template in %s: %w", v.GetId(), err)
	}
	return []byte(text), nil
}

// names returns the values for the placeholders in templates.
func (s *Store) names(a *warrenv1.Assignment) ocispec.Names {
	task := a.GetTask()
	return ocispec.Names{
		ServiceID: task.GetServiceId(), ServiceName: task.GetServiceName(), TaskID: task.GetMeta().GetId(), Slot: task.GetSlot(),
		NodeID: s.NodeID(), NodeHostname: s.Hostname, ServiceLabels: a.GetServiceLabels(),
	}
}

// call returns the result of a function in a template.
func (s *Store) call(a *warrenv1.Assignment, function, argument string, names ocispec.Names) ([]byte, error) {
	container := a.GetSpec().GetContainer()
	if function == "env" {
		for _, variable := range container.GetEnv() {
			if name, value, _ := strings.Cut(variable, "="); name == argument {
				expanded, err := names.Expand(value)
				return []byte(expanded), err
			}
		}
		return nil, nil // a variable that is not set is empty, as in a shell
	}
	for _, u := range container.GetSecrets() {
		if specs.SecretKindName(u.GetKind()) != function || (u.GetTarget() != argument && u.GetName() != argument) {
			continue
		}
		v := s.lookup(u)
		if v == nil {
			return nil, errMissing
		}
		return v.GetValue(), nil
	}
	return nil, fmt.Errorf("the service does not use a %s with this target", function)
}
