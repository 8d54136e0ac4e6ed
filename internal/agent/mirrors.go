package agent

import (
	"context"
	"net/netip"
	"path/filepath"
	"slices"
	"time"

	"github.com/cuemby/warren/internal/agent/mirrors"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// openMirrors creates the client of warren-mirror. The runtime and the overlay may be opened later,
// but before the client runs.
func (a *agent) openMirrors() {
	a.mirrors = mirrors.New(mirrors.Options{
		Socket: a.MirrorSocket, PortsFile: filepath.Join(a.RunDir, "mirror-ports.json"), NodeID: a.member.NodeID, Volumes: a.volumes,
		Guard: func(ctx context.Context, peers map[uint16]netip.Addr) error {
			return a.network.ReservePeerPorts(ctx, peers)
		},
		HasContainer:   func(id string) bool { return a.runtime.HasContainer(id) },
		SupportChanged: func() { a.facts.Recheck() },
		Logger:         a.Logger,
	})
}

// moreFacts adds the facts about floating addresses, mirrored volumes and backups.
func (a *agent) moreFacts(f *warrenv1.NodeFacts) {
	a.addressFacts(f)
	f.Features, f.Mirrors = append(f.Features, warrenv1.AgentFeature_AGENT_FEATURE_MIRRORS), a.mirrors.Support()
	f.Features = append(f.Features, warrenv1.AgentFeature_AGENT_FEATURE_STACK_BACKUPS)
	// The list is replaced whenever the free space has changed enough for a report.
	now := f.GetFileSystems()
	if before := a.fileSystems.Swap(&now); before != nil && !slices.Equal(*before, now) {
		a.mirrors.Refresh()
	}
}

// storedVolumes returns the names of the volumes whose data is on this machine.
func (a *agent) storedVolumes() []string {
	names := a.mirrors.Copies()
	for _, v := range a.volumes.ListNamed() {
		names = append(names, v.GetSpec().GetName())
	}
	slices.Sort(names)
	return slices.Compact(names)
}

const (
	// handOverTime is how long the node waits for the other nodes of its mirrored volumes to take over,
	// after its tasks have had their time to stop.
	handOverTime = 20 * time.Second
	// maxStopTime limits this time of the tasks.
	maxStopTime = 5 * time.Minute
)

// releaseMirrors stops the tasks that use mirrored volumes, and lets the other nodes take over.
func (a *agent) releaseMirrors(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, min(a.tasks.MirrorStopTime(), maxStopTime)+handOverTime)
	defer cancel()
	a.mirrors.Leave(ctx)
}
