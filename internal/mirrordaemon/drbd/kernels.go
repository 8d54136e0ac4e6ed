package drbd

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/model/mirror/link"
)

// Untested reports whether the loaded module is DRBD 9. This version can call itself 8.4.11, and then has its
// real version in another line.
func (m *Module) Untested() bool {
	text, _ := os.ReadFile(m.Host.Path("/proc/drbd")) // the module may not be loaded
	return strings.Contains(string(text), "\ncore:")
}

// KernelWarning returns why copies would not work with the newest installed kernel, or "".
func (m *Module) KernelWarning() string {
	// A removed kernel can leave its folder behind, but not this file. The pattern is valid.
	lists, _ := filepath.Glob(m.Host.Path("/lib/modules/*/modules.builtin"))
	if len(lists) == 0 {
		return ""
	}
	newest := filepath.Dir(slices.MaxFunc(lists, func(a, b string) int { return slices.Compare(numbersIn(a), numbersIn(b)) }))
	loadable, err := os.ReadFile(filepath.Join(newest, "modules.dep"))
	builtIn, builtInErr := os.ReadFile(filepath.Join(newest, "modules.builtin"))
	has := func(name string) bool {
		return bytes.Contains(loadable, []byte(name)) || bytes.Contains(builtIn, []byte(name))
	}
	switch kernel := filepath.Base(newest); {
	case err != nil || builtInErr != nil: // the kernel is being installed
	case !has("/drbd.ko"):
		return "after a reboot into " + kernel + ", " + link.NoModule
	case has("/drbd_transport_"): // version 8.4 has no separate modules for transports
		return "the kernel " + kernel + " has DRBD 9, with which Warren is untested: keep booting an earlier kernel"
	}
	return ""
}

func numbersIn(text string) (numbers []uint64) {
	for digits := range strings.FieldsFuncSeq(text, func(r rune) bool { return r < '0' || r > '9' }) {
		n, _ := strconv.ParseUint(digits, 10, 64) // the maximum if there are too many digits
		numbers = append(numbers, n)
	}
	return numbers
}
