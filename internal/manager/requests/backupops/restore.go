package backupops

import (
	"context"

	"github.com/cuemby/warren/internal/manager/dispatch/relay"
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
	return h.Restores.Restore(ctx, req, &restoreops.Backup{
		Reader: b, Record: b.Record, Earlier: b.Earlier, Source: b.Source, Warnings: b.Warnings,
		Serve: func(ctx context.Context, to *relay.Stream, repository *warrenv1.RepositoryAccess) restoreops.Reports {
			return b.Serve(ctx, to, repository)
		},
	}, func(m *warrenv1.RestoreStackResponse) error {
		m = forCaller(ctx, m)
		m.Backup = forCaller(ctx, m.GetBackup())
		return stream.Send(m)
	})
}
