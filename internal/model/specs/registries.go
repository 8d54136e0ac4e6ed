package specs

import (
	"net/url"
	"strings"

	"github.com/distribution/reference"
)

// DockerHub is the name of Docker Hub, the registry of images whose name contains no registry.
const DockerHub = "docker.io"

// RegistryName returns the name of a registry as images contain it: a host, or a host and a port.
// Users and Docker's configuration files also write URLs, such as https://index.docker.io/v1/. Only
// their host and port count, as in ConvertToHostname in cli/config/credentials/file_store.go of
// docker/cli.
func RegistryName(text string) string {
	text = strings.TrimSpace(text)
	if strings.Contains(text, "://") {
		if u, err := url.Parse(text); err == nil {
			text = u.Host
		}
	}
	host, _, _ := strings.Cut(text, "/")
	switch host = strings.ToLower(host); host {
	case "index.docker.io", "registry-1.docker.io":
		return DockerHub
	}
	return host
}

// IsRegistryName reports whether the name of an image can begin with this name of a registry. The
// parameter is the result of RegistryName.
func IsRegistryName(name string) bool { return name != "" && ImageRegistry(name+"/image") == name }

// ImageRegistry returns the name of an image's registry, or an empty string if the name of the image
// is invalid.
func ImageRegistry(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	return RegistryName(reference.Domain(named))
}

// SameRepository reports whether two images have the same name, apart from their tags and digests. It
// returns false for invalid names.
func SameRepository(a, b string) bool {
	first, err := reference.ParseNormalizedNamed(a)
	if err != nil {
		return false
	}
	second, err := reference.ParseNormalizedNamed(b)
	return err == nil && first.Name() == second.Name()
}
