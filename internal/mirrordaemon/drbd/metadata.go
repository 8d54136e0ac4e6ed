package drbd

import (
	"context"
	"strings"

	"github.com/cuemby/warren/internal/mirrordaemon/host"
)

// CreateMetadata writes new metadata to a block device. If the device contains only zeros, the
// bitmap need not be written.
func CreateMetadata(ctx context.Context, h host.Host, device string, zeros bool) error {
	args := []string{"--force", "-", "v08", device, "flex-external", "create-md"}
	// Older versions of drbd-utils lack this option.
	if zeros && h.Run(ctx, "drbdmeta", append(args, "--initialize-bitmap=skip")...) == nil {
		return nil
	}
	return h.Run(ctx, "drbdmeta", args...)
}

// markDoubtfulBlocks changes the metadata of a detached copy, so that the next resync includes all
// blocks that a power cut may have damaged.
func markDoubtfulBlocks(ctx context.Context, h host.Host, device string) error {
	args := func(command string) []string { return []string{"-", "v08", device, "flex-external", command} }
	// The activity log contains the areas in which the copy has written as a primary.
	if err := h.Run(ctx, "drbdmeta", args("apply-al")...); err != nil {
		return err
	}
	state, err := h.Output(ctx, "drbdmeta", args("dstate")...)
	if err != nil || !strings.HasPrefix(state, "Inconsistent") {
		return err
	}
	// The copy is new, or its resync was interrupted. DRBD confirms the blocks of a resync without a
	// flush (e_end_resync_block), so the disk may have lost blocks that both nodes count as copied.
	// Nothing records which blocks these are, so the copy must receive all blocks again.
	return h.Run(ctx, "drbdmeta", args("invalidate")...)
}
