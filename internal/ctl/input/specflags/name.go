package specflags

import (
	"fmt"
	"strings"
)

// longestName is shorter than the 63 characters of a DNS label, to leave room for a number.
const longestName = 58

// NameFor returns a service name made from the name of an image: nginx from
// docker.io/library/nginx:1.27. If number is above 1, the name ends with it, as in nginx-2. Use
// this if a name is taken.
func NameFor(image string, number int) string {
	image, _, _ = strings.Cut(image, "@")
	image = image[strings.LastIndexByte(image, '/')+1:]
	image, _, _ = strings.Cut(image, ":")
	name := strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z', r >= '0' && r <= '9':
			return r
		case r >= 'A' && r <= 'Z':
			return r - 'A' + 'a'
		default:
			return '-'
		}
	}, image)
	name = strings.Trim(name[:min(len(name), longestName)], "-")
	if name == "" {
		name = "service"
	}
	if number > 1 {
		name = fmt.Sprintf("%s-%d", name, number)
	}
	return name
}
