package backupops

import (
	"bufio"
	"context"
	"slices"
	"strings"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// messageBytes limits the data in one message of a stream.
const messageBytes = 256 << 10

// dataSender is a writer that sends its data as messages.
type dataSender func(data []byte) error

// Write implements io.Writer.
func (send dataSender) Write(b []byte) (int, error) {
	for data := range slices.Chunk(b, messageBytes) {
		if err := send(data); err != nil {
			return 0, err
		}
	}
	return len(b), nil
}

// CopyFromBackup implements warrenv1connect.BackupServiceHandler.
func (h *Handler) CopyFromBackup(ctx context.Context, req *warrenv1.CopyFromBackupRequest,
	stream warrenv1connect.BackupServiceCopyFromBackupServerStream,
) error {
	if err := admission.CheckFormatFor(h.Store.Snapshot(), req); err != nil {
		return err
	}
	b, err := h.Sets.Choose(ctx, req.GetStack(), req.GetBackup())
	if err != nil {
		return err
	}
	defer b.Close()
	part, volume, err := findPart(b.Record, req)
	if err != nil {
		return err
	}
	if err := requests.CheckSavedVolume(ctx, h.Store.Snapshot(), volume); err != nil {
		return err
	}
	b.Record.Warnings = append(b.Record.Warnings, b.Warnings...)
	if err := stream.Send(&warrenv1.CopyFromBackupResponse{Backup: forCaller(ctx, b.Record)}); err != nil {
		return err
	}
	send := func(data []byte) error { return stream.Send(&warrenv1.CopyFromBackupResponse{Data: data}) }
	archive := bufio.NewWriterSize(dataSender(send), messageBytes)
	if err := b.Copy(ctx, part, req.GetPath(), archive); err != nil {
		return err
	}
	return archive.Flush()
}

// findPart returns the part with the copy of a volume that the request names.
func findPart(b *warrenv1.StackBackup, req *warrenv1.CopyFromBackupRequest) (part *warrenv1.BackupPart, volume *warrenv1.VolumeSpec, _ error) {
	var nodes []string
	for _, p := range b.GetParts() {
		for _, v := range p.GetVolumes() {
			if v.GetName() != req.GetVolume() || p.GetSnapshot() == "" {
				continue
			}
			nodes = append(nodes, p.GetNode())
			if req.GetNode() == "" || req.GetNode() == p.GetNode() {
				part, volume = p, v
			}
		}
	}
	switch {
	case len(nodes) == 0:
		return nil, nil, refusal.NotFound("backup %s does not contain volume %s: `warrenctl stack backup ls %s -o json` "+
			"lists the volumes of each backup", b.GetId(), req.GetVolume(), b.GetStack())
	case part == nil || len(nodes) > 1 && req.GetNode() == "":
		return nil, nil, refusal.NotPossible("backup %s has volume %s from these nodes: %s; choose one with --node",
			b.GetId(), req.GetVolume(), strings.Join(nodes, ", "))
	}
	return part, volume, nil
}
