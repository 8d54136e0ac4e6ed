package certificates

import (
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
)

// space is the space that shared files need at the managers.
type space struct{ files, bytes int }

// space returns the space that all files need. The secrets of routes do not count.
func (c *content) space() (s space) {
	for name, data := range c.files {
		if !strings.HasPrefix(name, secretFolder) {
			s.files++
			s.bytes += len(data)
		}
	}
	return s
}

// exceeds reports whether the files need more than this number of quarters of the managers' limits.
func (s space) exceeds(quarters int) bool {
	return 4*s.files > quarters*specs.MaxSharedFiles || 4*s.bytes > quarters*specs.MaxSharedFileBytes
}

// crowded reports whether unused certificates must be removed before the space runs out.
func (s space) crowded() bool { return s.exceeds(3) }

// unusedCertificate is a valid certificate of a host that has no route any more.
type unusedCertificate struct {
	file    string
	size    int // in bytes
	expires time.Time
}

// surplus returns the files of the unused certificates to remove, if the files need the space `used`.
// These are the certificates that expire first, until half of the space is free.
func surplus(unused []unusedCertificate, used space) (names []string) {
	if !used.crowded() {
		return nil
	}
	slices.SortStableFunc(unused, func(a, b unusedCertificate) int { return a.expires.Compare(b.expires) })
	for _, c := range unused {
		if !used.exceeds(2) {
			break
		}
		names = append(names, c.file)
		used.files--
		used.bytes -= c.size
	}
	return names
}
