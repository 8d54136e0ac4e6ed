//go:build linux

package machine

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
)

// BootOnBtrfs is like [Lab.Boot], but the machine's /var/lib/warren is a btrfs file system. Its device
// is a sparse file on the host.
func (l *Lab) BootOnBtrfs(ctx context.Context, name string) (*Machine, error) {
	machines, err := l.addAll(l.root, []string{name})
	if err != nil {
		return nil, err
	}
	m := machines[0]
	// The kernel releases the loop device when the lab unmounts the file system.
	const script = `truncate --size 1T "$1"; mkfs.btrfs --quiet "$1"; mount -o loop,discard "$1" "$2"; chmod 711 "$2"`
	create := exec.CommandContext(ctx, "sh", "-ec", script, "sh", filepath.Join(m.dir, "btrfs"), m.HostPath(dataDir))
	if output, err := create.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("create a btrfs file system for %s: %w: %s", name, err, output)
	}
	return m, m.PowerOn(ctx)
}
