package specs

import "maps"

// These labels of a service only record how a client of Docker's API has written its spec.
const (
	// ImageLabel contains the image as it stands in the file of `docker stack deploy`.
	ImageLabel = "com.docker.stack.image"
	// SpellingLabel contains the name with its upper-case letters. Networks have this label, too.
	SpellingLabel = "com.docker.name"
	// NoInitLabel is set if the client has sent the setting Init as false, instead of omitting it.
	NoInitLabel = "com.docker.no-init"
)

// SameLabels reports whether two services have the same labels, apart from those that depend on the
// client that has deployed them.
func SameLabels(a, b map[string]string) bool {
	a, b = maps.Clone(a), maps.Clone(b)
	for _, label := range []string{ImageLabel, SpellingLabel, NoInitLabel} {
		delete(a, label)
		delete(b, label)
	}
	return maps.Equal(a, b)
}
