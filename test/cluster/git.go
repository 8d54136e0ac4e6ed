//go:build linux

package cluster

import (
	"context"
	_ "embed"

	"github.com/cuemby/warren/test/machine"
)

//go:embed gitserver.sh
var gitServer string

// StartGit makes a machine a Git server: see gitserver.sh. It returns the fingerprint of its host key.
func StartGit(ctx context.Context, m *machine.Machine) (string, error) {
	return m.Run(ctx, "sh", "-ec", gitServer)
}
