package secrets

import (
	"fmt"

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
	text, err := template.ExecuteFor(a.GetSpec().GetContainer(), s.names(a), func(u *warrenv1.SecretUse) ([]byte, error) {
		if other := s.lookup(u); other != nil {
			return other.GetValue(), nil
		}
		return nil, errMissing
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
