package specs

import (
	"slices"

	"github.com/cuemby/warren/internal/model/logdriver"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Features returns the features that an agent must support to run the task. An agent of the first
// release supports none of them.
func Features(task *warrenv1.TaskSpec) []warrenv1.AgentFeature {
	var needed []warrenv1.AgentFeature
	if len(task.GetContainer().GetSecrets()) > 0 {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_SECRETS)
	}
	if slices.ContainsFunc(task.GetContainer().GetMounts(), func(m *warrenv1.Mount) bool { return m.GetType() == warrenv1.MountType_MOUNT_TYPE_VOLUME }) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES)
	}
	if usesContainerSettings(task) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_CONTAINER_SETTINGS)
	}
	if usesProcessSettings(task) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_PROCESS_SETTINGS)
	}
	if ExpectsUsers(task) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_EXEC)
	}
	if usesNewPlaceholders(task.GetContainer()) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_TEMPLATES)
	}
	if logdriver.Forwards(task.GetLog().GetDriver()) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_LOG_DRIVERS)
	}
	if task.GetContainer().GetDockerSocket() != warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET)
	}
	if task.GetContainer().GetDockerSocket() == warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET_READ_ALL)
	}
	if sharesNamespaces(task) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_SHARED_NAMESPACES)
	}
	if HasHooks(task) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_HOOKS)
	}
	if slices.ContainsFunc(task.GetContainer().GetMounts(), needsFolders) {
		needed = append(needed, warrenv1.AgentFeature_AGENT_FEATURE_FOLDERS)
	}
	return needed
}

// FeatureName returns the name of a feature for messages to users.
func FeatureName(f warrenv1.AgentFeature) string {
	switch f {
	case warrenv1.AgentFeature_AGENT_FEATURE_SECRETS:
		return "secrets and configs"
	case warrenv1.AgentFeature_AGENT_FEATURE_VOLUMES:
		return "volumes"
	case warrenv1.AgentFeature_AGENT_FEATURE_CONTAINER_SETTINGS:
		return "settings such as --dns, --device and --privileged"
	case warrenv1.AgentFeature_AGENT_FEATURE_INTERNAL_NETWORKS:
		return "internal networks"
	case warrenv1.AgentFeature_AGENT_FEATURE_PROCESS_SETTINGS:
		return "settings such as --cpu-shares, --domainname and fixed addresses"
	case warrenv1.AgentFeature_AGENT_FEATURE_EXEC:
		return "access to running tasks"
	case warrenv1.AgentFeature_AGENT_FEATURE_TEMPLATES:
		return "these templates"
	case warrenv1.AgentFeature_AGENT_FEATURE_LOG_DRIVERS:
		return "log drivers that send the output to another system"
	case warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET:
		return "--docker-socket"
	case warrenv1.AgentFeature_AGENT_FEATURE_DOCKER_SOCKET_READ_ALL:
		return "--docker-socket read-all"
	case warrenv1.AgentFeature_AGENT_FEATURE_SHARED_NAMESPACES:
		return "shared namespaces, such as --network service:NAME and --pid"
	case warrenv1.AgentFeature_AGENT_FEATURE_HOOKS:
		return "pre_start, post_start and pre_stop"
	case warrenv1.AgentFeature_AGENT_FEATURE_FOLDERS:
		return "files and folders of Compose files"
	case warrenv1.AgentFeature_AGENT_FEATURE_MIRRORS:
		return "mirrored volumes"
	case warrenv1.AgentFeature_AGENT_FEATURE_STACK_BACKUPS:
		return "backups of stacks"
	}
	return "a setting of the service"
}
