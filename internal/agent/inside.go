package agent

import (
	"context"
	"errors"
	"strings"

	"github.com/cuemby/warren/internal/agent/diskspace"
	"github.com/cuemby/warren/internal/agent/telemetry/facts"
	"github.com/cuemby/warren/internal/agent/telemetry/usage"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// inside implements session.Resources: it measures resource usage and manages the images on this
// node.
type inside struct {
	*usage.Meter
	*diskspace.Keeper
	facts *facts.Machine
}

// errRuntimeDown is returned at once by calls that would otherwise wait for containerd.
var errRuntimeDown = errors.New("containerd does not answer: run `systemctl restart containerd` on the node")

// Disk returns how the space of the node's file systems is used.
func (i inside) Disk(ctx context.Context) (*warrenv1.NodeDisk, error) {
	if i.facts.RuntimeDown() {
		return nil, errRuntimeDown
	}
	disk, err := i.Keeper.Disk(ctx)
	if err != nil {
		return nil, err
	}
	disk.FileSystems = i.facts.FileSystems()
	for _, folder := range disk.GetFolders() {
		folder.MountPoint, folder.Path = facts.MountPoint(folder.GetPath()), strings.ToValidUTF8(folder.GetPath(), "\uFFFD")
	}
	return disk, nil
}

// Prune removes all unused images and returns them. With dryRun it only returns them.
func (i inside) Prune(ctx context.Context, dryRun bool) (*warrenv1.PrunedImages, error) {
	if i.facts.RuntimeDown() {
		return nil, errRuntimeDown
	}
	return i.Keeper.Prune(ctx, dryRun)
}
