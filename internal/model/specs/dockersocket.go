package specs

import (
	"slices"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// DockerSocket is the path where programs expect Docker's API.
const DockerSocket = "/var/run/docker.sock"

// IsDockerSocket reports whether a path of a node is the socket of its Docker.
func IsDockerSocket(path string) bool { return path == DockerSocket || path == "/run/docker.sock" }

// IsDockerMount reports whether a mount shows the node's Docker to the container, unless
// ContainerSpec.docker_socket chooses something else.
func IsDockerMount(m *warrenv1.Mount) bool {
	return m.GetType() == warrenv1.MountType_MOUNT_TYPE_BIND && IsDockerSocket(m.GetSource())
}

// DockerAccess returns what a container's program may do with Warren through Docker's API: nothing, read,
// read-all or write. `hasDocker` reports whether the node has a Docker of its own.
func DockerAccess(c *warrenv1.ContainerSpec, hasDocker bool) warrenv1.DockerSocket {
	switch chosen := c.GetDockerSocket(); chosen {
	case warrenv1.DockerSocket_DOCKER_SOCKET_READ, warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL,
		warrenv1.DockerSocket_DOCKER_SOCKET_WRITE:
		return chosen
	case warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED:
		if !hasDocker && slices.ContainsFunc(c.GetMounts(), IsDockerMount) {
			return warrenv1.DockerSocket_DOCKER_SOCKET_READ
		}
	}
	return warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED
}

// dockerAccessText tells the user who deploys a service what its tasks get from Docker's API.
func dockerAccessText(c *warrenv1.ContainerSpec) string {
	switch {
	case c.GetDockerSocket() == warrenv1.DockerSocket_DOCKER_SOCKET_WRITE:
		return "its tasks can change the cluster through Docker's API, with your rights, at most those of an operator"
	case c.GetDockerSocket() == warrenv1.DockerSocket_DOCKER_SOCKET_READ_ALL:
		return "its tasks can read all environment variables, configs and logs that you can read, through Docker's API"
	case c.GetDockerSocket() == warrenv1.DockerSocket_DOCKER_SOCKET_UNSPECIFIED && slices.ContainsFunc(c.GetMounts(), IsDockerMount):
		return "its tasks get the Docker of their node; on nodes without Docker they see Warren's services, and cannot change them: `--docker-socket read`, `read-all`, `write` or `node` chooses (in files: x-warren: {docker-socket: write})"
	}
	return ""
}
