package backupops

import (
	"context"

	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// RestoreStack implements warrenv1connect.BackupServiceHandler.
func (h *Handler) RestoreStack(ctx context.Context, req *warrenv1.RestoreStackRequest, stream warrenv1connect.BackupServiceRestoreStackServerStream) error {
	if err := admission.CheckFormatFor(h.Store.Snapshot(), req); err != nil {
		return err
	}
	b, err := h.Sets.Choose(ctx, req.GetStack(), req.GetBackup())
	if err != nil {
		return err
	}
	defer b.Close()
	return h.Restores.Restore(ctx, req, restoreops.Stored(b), func(m *warrenv1.RestoreStackResponse) error {
		m = forCaller(ctx, m)
		m.Backup = forCaller(ctx, m.GetBackup())
		return stream.Send(m)
	})
}

// CopyStack implements warrenv1connect.BackupServiceHandler.
func (h *Handler) CopyStack(ctx context.Context, req *warrenv1.CopyStackRequest, stream warrenv1connect.BackupServiceCopyStackServerStream) error {
	return h.Copies.Copy(ctx, req, func(m *warrenv1.CopyStackResponse) error {
		m.Restore = forCaller(ctx, m.GetRestore())
		m.Restore.Backup = forCaller(ctx, m.GetRestore().GetBackup())
		return stream.Send(m)
	})
}
