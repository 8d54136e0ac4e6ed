//go:build linux

package machine

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"
)

// fullStall matches the line "full" of cpu.pressure, whose total is in microseconds:
// https://docs.kernel.org/accounting/psi.html
var fullStall = regexp.MustCompile(`(?m)^full .*total=(\d+)$`)

// Stalled returns for how long, in total, all processes of the lab that wanted to run have waited
// while other processes used the processors. It fails if the host's kernel does not measure this.
func (l *Lab) Stalled() (time.Duration, error) {
	roots, err := hierarchies()
	if err != nil {
		return 0, err
	}
	for root, unified := range roots {
		if !unified {
			continue
		}
		pressure, err := os.ReadFile(filepath.Join(root, cgroupBase, l.id, "cpu.pressure"))
		if err != nil {
			return 0, fmt.Errorf("read the lab's processor pressure: %w", err)
		}
		if total := fullStall.FindSubmatch(pressure); total != nil {
			return time.ParseDuration(string(total[1]) + "us")
		}
	}
	return 0, errors.New("the host's kernel does not measure the processor pressure of cgroups")
}
