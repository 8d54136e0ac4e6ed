package manual

import (
	"testing"
	"time"
)

func TestFiguresAreComparedByValue(t *testing.T) {
	const page = "It waits ten\nseconds, then a minute. It keeps 1,000 files of 1.5 MiB until the disk is 85 % full."
	for _, c := range []struct {
		text   string
		values []any
		ok     bool
	}{
		{"waits {}, then {}.", []any{10 * time.Second, 60 * time.Second}, true},
		{"waits {}, then {}.", []any{10 * time.Second, time.Hour}, false},
		{"waits {}", []any{10}, false},
		{"keeps {} files of {}", []any{uint32(1000), 3 << 19}, true},
		{"keeps {} files", []any{1001}, false},
		{"is {} full", []any{0.85}, true},
		{"is {} % full", []any{85}, true},
		{"deletes {} files", []any{1000}, false},
		{"keeps {} files of {}", []any{1000}, false},
	} {
		if err := check(page, c.text, c.values); (err == nil) != c.ok {
			t.Errorf("%q with %v: got %v", c.text, c.values, err)
		}
	}
}
