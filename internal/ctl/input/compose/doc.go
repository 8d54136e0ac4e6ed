// Package compose reads Compose files and returns the stack that they describe.
//
// It uses compose-go for the format: variables, .env and env_file, extends, include, profiles and
// merging. The package itself converts the result to the specs of services, networks, volumes,
// secrets and configs, with the names that Docker Swarm gives them. It reports all problems of the
// files at once, each with its file and line.
//
// The package never calls the managers. They check what the cluster lacks.
//
// Start reading at Load, then the table of all keys in keys.go.
package compose
