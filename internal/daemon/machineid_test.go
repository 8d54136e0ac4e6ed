package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestMachineIDDigest(t *testing.T) {
	file := func(content string) string {
		path := filepath.Join(t.TempDir(), "machine-id")
		if err := os.WriteFile(path, []byte(content), 0o444); err != nil {
			t.Fatal(err)
		}
		return path
	}
	const one, other = "0123456789abcdef0123456789abcdef", "0123456789abcdef0123456789abcdee"
	got := machineID(file(one + "\n"))
	if len(got) != 32 || strings.Contains(got, one) || strings.Contains(one, got) {
		t.Errorf("digest %q", got)
	}
	for name, c := range map[string]struct {
		paths []string
		same  bool
	}{
		"without end of line":            {[]string{file(one)}, true},
		"another machine":                {[]string{file(other)}, false},
		"only the second file exists":    {[]string{"/nonexistent", file(one)}, true},
		"first file not yet initialized": {[]string{file("uninitialized\n"), file(one)}, true},
		"first file empty":               {[]string{file(""), file(one)}, true},
	} {
		if again := machineID(c.paths...); (again == got) != c.same || again == "" {
			t.Errorf("%s: %q, and %q for the first machine", name, again, got)
		}
	}
	if got := machineID("/nonexistent", file("\n")); got != "" {
		t.Errorf("digest of no id: %q", got)
	}
}
