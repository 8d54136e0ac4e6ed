package machines

import (
	"context"
	"fmt"
	"strings"

	"github.com/cuemby/warren/internal/ospackages"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Upgrade does a step of an upgrade on the machine, as agents do for SystemService.UpgradeNode. The
// names of the packages may also be what Packages offers.
func (m *Machine) Upgrade(ctx context.Context, r *warrenv1.UpgradeNodeRequest, packages []string) (*warrenv1.NodeSoftware, error) {
	text, err := m.run(ctx, nil, ospackages.Script, ospackages.Arguments(r.GetStep(), r.GetVersion(), r.GetAllowOlder(), packages)...)
	if err != nil {
		return nil, err
	}
	has, err := ospackages.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.Name(), err)
	}
	return has, nil
}

// Unlock unlocks the manager on the machine, if it waits for the cluster's unlock key.
func (m *Machine) Unlock(ctx context.Context, key string) error {
	// A locked manager answers no calls about the cluster.
	_, err := m.run(ctx, strings.NewReader(key), "warrenctl cluster info >/dev/null 2>&1 || warrenctl cluster unlock >&2")
	return err
}

// DeleteUploads deletes the packages' files that Packages has copied to the machine.
func (m *Machine) DeleteUploads(ctx context.Context) error {
	_, err := m.run(ctx, nil, "rm -rf "+uploads)
	return err
}
