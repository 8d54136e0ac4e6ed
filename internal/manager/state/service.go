package state

import (
	"iter"

	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// serviceKind describes how the state stores services.
var serviceKind = &kind[*warrenv1.Service]{
	table: statev1.Table_TABLE_SERVICE,
	name:  "service",
	wrap: func(s *warrenv1.Service) *statev1.Object {
		return &statev1.Object{Kind: &statev1.Object_Service{Service: s}}
	},
	unwrap:     (*statev1.Object).GetService,
	uniqueName: func(s *warrenv1.Service) string { return s.GetSpec().GetName() },
	indexes: []func(*warrenv1.Service) []byte{
		serviceAwaitingCompletion: func(s *warrenv1.Service) []byte {
			for _, d := range s.GetSpec().GetDependsOn() {
				if d.GetCondition() == warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED {
					return stringKey(s.GetMeta().GetId())
				}
			}
			return nil
		},
		serviceDepending: func(s *warrenv1.Service) []byte {
			if len(s.GetSpec().GetDependsOn()) == 0 {
				return nil
			}
			return stringKey(s.GetMeta().GetId())
		},
		serviceAliased: func(s *warrenv1.Service) []byte {
			for _, a := range s.GetSpec().GetNetworks() {
				if len(a.GetAliases()) > 0 {
					return stringKey(s.GetMeta().GetId())
				}
			}
			return nil
		},
		serviceSharing: func(s *warrenv1.Service) []byte {
			if s.GetSpec().GetTask().GetSharing() == nil {
				return nil
			}
			return stringKey(s.GetMeta().GetId())
		},
	},
}

// The positions of the indexes in serviceKind.indexes.
const (
	serviceAwaitingCompletion = iota
	serviceSharing
	serviceDepending
	serviceAliased
)

// ServicesAliased iterates by id over the services that have an alias on a network.
func (s Snapshot) ServicesAliased() iter.Seq[*warrenv1.Service] {
	return serviceKind.in(s).byKey(serviceAliased)
}

// ServicesDepending iterates by id over the services that have depends_on.
func (s Snapshot) ServicesDepending() iter.Seq[*warrenv1.Service] {
	return serviceKind.in(s).byKey(serviceDepending)
}

// ServicesSharing iterates by id over the services whose template has the field `sharing`.
func (s Snapshot) ServicesSharing() iter.Seq[*warrenv1.Service] {
	return serviceKind.in(s).byKey(serviceSharing)
}

// ServicesAwaitingCompletion iterates by id over the services that have the condition "completed" in
// depends_on.
func (s Snapshot) ServicesAwaitingCompletion() iter.Seq[*warrenv1.Service] {
	return serviceKind.in(s).byKey(serviceAwaitingCompletion)
}

// Service returns the service with the given id.
func (s Snapshot) Service(id string) *warrenv1.Service { return serviceKind.in(s).get(id) }

// ServiceByName returns the service with the given name.
func (s Snapshot) ServiceByName(name string) *warrenv1.Service {
	return serviceKind.in(s).byName(name)
}

// Services iterates over all services by id.
func (s Snapshot) Services() iter.Seq[*warrenv1.Service] { return serviceKind.in(s).all() }

// ServicesByIDPrefix iterates over the services whose id begins with prefix.
func (s Snapshot) ServicesByIDPrefix(prefix string) iter.Seq[*warrenv1.Service] {
	return serviceKind.in(s).byIDPrefix(prefix)
}

// ServicesFrom iterates by name over the services, from the given name on.
func (s Snapshot) ServicesFrom(name string) iter.Seq[*warrenv1.Service] {
	return serviceKind.in(s).fromName(name)
}

// ServiceCount returns the number of services.
func (s Snapshot) ServiceCount() int { return serviceKind.in(s).size() }
