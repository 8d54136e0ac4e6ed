package dockerapi

import (
	"maps"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// In a Swarm, the names of services and networks can contain upper-case letters, but two names cannot
// differ only in case (swarmkit: manager/state/store/services.go). In Warren, they have only lower-case
// letters. So a label keeps the spelling that a program has chosen.
const spelling = specs.SpellingLabel

// storedName returns the name and the labels with which Warren stores a service or a network.
func storedName(name string, labels map[string]string) (string, map[string]string) {
	lower := strings.ToLower(name)
	if lower != name {
		labels = maps.Clone(orEmpty(labels))
		labels[spelling] = name
	}
	return lower, orNone(labels)
}

// shownName is the inverse of storedName.
func shownName(name string, labels map[string]string) (string, map[string]string) {
	if spelled := labels[spelling]; strings.EqualFold(spelled, name) {
		name, labels = spelled, maps.Clone(labels)
		delete(labels, spelling)
	}
	return name, orEmpty(labels)
}

// spelled returns an error that names a service or a network as the program has spelled it.
func spelled(err error, kind, name string) error {
	lower := strings.ToLower(name)
	if err == nil || lower == name {
		return err
	}
	names := strings.NewReplacer(kind+" "+lower+" ", kind+" "+name+" ", strconv.Quote(lower), strconv.Quote(name))
	return problem(statusOf(err), "%s", names.Replace(messageOf(err)))
}

// initOf returns Docker's setting Init for a template. In Docker, a missing value means the daemon's
// default. Warren's spec cannot tell it from false, so a label of the service records a false.
func initOf(t *warrenv1.TaskSpec, ofService map[string]string) *bool {
	if set := t.GetContainer().GetInit(); set || ofService[specs.NoInitLabel] != "" {
		return &set
	}
	return nil
}

// shownService is like shownName for a service.
func shownService(s *warrenv1.ServiceSpec) (string, map[string]string) {
	name, labels := shownName(s.GetName(), s.GetLabels())
	if labels[specs.NoInitLabel] != "" {
		labels = maps.Clone(labels)
		delete(labels, specs.NoInitLabel)
	}
	return name, labels
}
