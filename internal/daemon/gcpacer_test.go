package daemon

import (
	"testing"
	"time"
)

func TestGoGarbageCollectionOfIdleAndBusyDaemon(t *testing.T) {
	for _, c := range []struct {
		name    string
		live    uint64
		since   time.Duration
		current int
		want    int
	}{
		{"idle and small", 8 << 20, time.Minute, idlePercent, idlePercent},
		{"busy and small", 8 << 20, 100 * time.Millisecond, idlePercent, busyPercent},
		{"busy, half as large as its room", 48 << 20, 100 * time.Millisecond, idlePercent, 200},
		{"as busy as before, collected more rarely since", 8 << 20, 2 * time.Second, busyPercent, busyPercent},
		{"steady work", 8 << 20, 4 * time.Second, idlePercent, 300},
		{"steady work, collected more rarely since", 8 << 20, 16 * time.Second, 300, 300},
		{"steady work and large", 300 << 20, 4 * time.Second, idlePercent, idlePercent},
		{"idle again", 8 << 20, time.Minute, busyPercent, idlePercent},
		{"busy and large", 300 << 20, 100 * time.Millisecond, idlePercent, idlePercent},
		{"not measured yet", 0, 100 * time.Millisecond, idlePercent, idlePercent},
	} {
		if got := gcPercent(c.live, c.since, c.current); got != c.want {
			t.Errorf("%s: %d percent, want %d", c.name, got, c.want)
		}
	}
}
