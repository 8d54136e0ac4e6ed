package specs

import "testing"

func TestRegistryNameFromHostOrURL(t *testing.T) {
	for text, want := range map[string]string{
		"docker.io":                           "docker.io",
		"index.docker.io":                     "docker.io",
		"https://index.docker.io/v1/":         "docker.io",
		"Registry-1.Docker.IO":                "docker.io",
		"registry.example":                    "registry.example",
		"Registry.Example:5000/":              "registry.example:5000",
		"https://registry.example:5000/v2/":   "registry.example:5000",
		"https://user@registry.example/team/": "registry.example",
		"[fd00::1]:5000":                      "[fd00::1]:5000",
		"localhost":                           "localhost",
	} {
		if got := RegistryName(text); got != want || !IsRegistryName(got) {
			t.Errorf("%s: got %q, valid: %t", text, got, IsRegistryName(got))
		}
	}
	for _, text := range []string{"", "ann", "https://", "a b.example", "registry.example:port", "ann@registry.example"} {
		if name := RegistryName(text); IsRegistryName(name) {
			t.Errorf("%q is valid", text)
		}
	}
}

func TestRegistryNameFromImageName(t *testing.T) {
	for image, want := range map[string]string{
		"nginx":                        "docker.io",
		"team/app:1":                   "docker.io",
		"index.docker.io/team/app":     "docker.io",
		"Registry.Example:5000/app:1":  "registry.example:5000",
		"registry.example/team/app:Up": "registry.example",
		"no image":                     "",
	} {
		if got := ImageRegistry(image); got != want {
			t.Errorf("%s: got %q", image, got)
		}
	}
}
