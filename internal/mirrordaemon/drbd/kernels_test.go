package drbd

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
)

func TestWarningAboutNewestKernel(t *testing.T) {
	for modules, want := range map[string]string{
		"block/drbd.ko.zst:": "",
		"block/loop.ko:":     "after a reboot into 6.12.0-1, the kernel has no module drbd",
		"block/drbd.ko:\nblock/drbd_transport_tcp.ko:": "6.12.0-1 has DRBD 9",
	} {
		m := &Module{Host: host.Host{Root: t.TempDir()}}
		err := os.CopyFS(m.Host.Path("lib/modules"), fstest.MapFS{
			"6.9.0-1/modules.builtin": {}, "6.9.0-1/modules.dep": {Data: []byte("block/drbd.ko:")},
			"6.12.0-1/modules.builtin": {}, "6.12.0-1/modules.dep": {Data: []byte(modules)},
			"7.0.0-removed/modules.dep": {},
		})
		if got := m.KernelWarning(); err != nil || !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}
