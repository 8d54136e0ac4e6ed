package compose_test

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/ctl/compose"
)

func TestComposeFilesThatExpandAreRefused(t *testing.T) {
	const web = "services: {web: {image: app}}\n"
	large := strings.Repeat("x", 1<<20)
	doubling := []byte("V0=0123456789\n")
	for i := range 40 {
		doubling = fmt.Appendf(doubling, "V%d=${V%d}${V%[2]d}\n", i+1, i)
	}
	uses := "x-uses: [" + strings.Repeat("*a,", 20_000) + "]\n"
	for name, files := range map[string]map[string]string{
		"anchor":   {"compose.yaml": "x-a: &a " + large + "\n" + uses + web},
		"key":      {"compose.yaml": "x-a: &a\n  ? " + large + "\n  : 1\n" + uses + web},
		".env":     {"compose.yaml": web, ".env": string(doubling)},
		"env_file": {"compose.yaml": "services: {web: {image: app, env_file: web.env}}\n", "web.env": string(doubling)},
		"variable": {"compose.yaml": "x-a: " + strings.Repeat("${A}", 20_000) + "\n" + web, ".env": "A=" + large},
	} {
		t.Run(name, func(t *testing.T) {
			options := write(t, files)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			_, err := compose.Load(t.Context(), options)
			runtime.ReadMemStats(&after)
			if err == nil || !strings.Contains(err.Error(), "more than 32 MiB of text") {
				t.Errorf("got %.300v, want an error that names the limit", err)
			}
			if used := after.TotalAlloc - before.TotalAlloc; used > 512<<20 {
				t.Errorf("reading the files has allocated %d MiB", used>>20)
			}
		})
	}
}
