package swarm

import (
	"maps"
	"slices"
	"strings"

	docker "github.com/moby/moby/api/types/swarm"

	"github.com/cuemby/warren/internal/texts"
)

// copySecrets writes the commands that create the secrets. Docker shows the value of a secret only to
// containers, so the commands read it from a running container. If there is none, or if its image has
// no `cat`, they ask for the value.
func (s *Swarm) copySecrets(w *script, stacks []string) {
	sources := map[string]string{} // by name of the secret: a command that prints its value, or ""
	for _, svc := range s.in(stacks) {
		for _, use := range svc.Spec.TaskTemplate.ContainerSpec.Secrets {
			if sources[use.SecretName] == "" {
				sources[use.SecretName] = s.readSecret(svc, use)
			}
		}
	}
	w.section("Secrets. Only containers can read their values, so each command reads one from a container, or asks you for it.")
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		create := "warrenctl secret create " + templateFlag(s.secret(name)) + texts.ShellWord(name)
		if sources[name] != "" {
			create = sources[name] + " | " + create + " - || " + create
		}
		w.create("secret", texts.ShellWord(name), create)
	}
}

// readSecret returns a command that prints a secret of a service. It returns an empty string if no
// container has the value as the user wrote it.
func (s *Swarm) readSecret(svc docker.Service, use *docker.SecretReference) string {
	if use.File == nil || templateFlag(s.secret(use.SecretName)) != "" {
		return ""
	}
	file := use.File.Name
	if !strings.HasPrefix(file, "/") {
		file = "/run/secrets/" + file
	}
	for _, t := range s.tasks {
		if id := orZero(t.Status.ContainerStatus).ContainerID; t.ServiceID == svc.ID && t.Status.State == docker.TaskStateRunning && id != "" {
			return s.on(t.NodeID, "docker exec -u 0 "+id[:min(12, len(id))]+" cat "+texts.ShellWord(file))
		}
	}
	return ""
}

func (s *Swarm) secret(name string) *docker.Config {
	for i := range s.secrets {
		if s.secrets[i].Spec.Name == name {
			return &s.secrets[i]
		}
	}
	return &docker.Config{}
}

// templateFlag returns the flag that `secret create` and `config create` need for this value.
func templateFlag(v *docker.Config) string {
	if v.Spec.Templating == nil || v.Spec.Templating.Name == "" {
		return ""
	}
	return "--template-driver " + texts.ShellWord(v.Spec.Templating.Name) + " "
}
