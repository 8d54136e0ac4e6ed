package backupops

import (
	"context"
	"time"

	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/stacks"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/requests/copyops"
	"github.com/cuemby/warren/internal/manager/requests/restoreops"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/condition"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Handler implements warrenv1connect.BackupServiceHandler.
type Handler struct {
	Store     *state.Store
	Write     requests.Writer
	Authority *authority.Authority
	Exchange  *relay.Exchange
	Sets      *sets.Store
	Runner    *stacks.Runner
	Restores  *restoreops.Handler
	Copies    *copyops.Handler
}

// TestBackupTarget implements warrenv1connect.BackupServiceHandler.
func (h *Handler) TestBackupTarget(ctx context.Context, req *warrenv1.TestBackupTargetRequest) (*warrenv1.TestBackupTargetResponse, error) {
	warnings, err := h.Sets.Probe(ctx, req)
	if err != nil {
		return nil, err
	}
	return &warrenv1.TestBackupTargetResponse{Warnings: warnings}, nil
}

// ListStackBackups implements warrenv1connect.BackupServiceHandler.
func (h *Handler) ListStackBackups(ctx context.Context, req *warrenv1.ListStackBackupsRequest) (*warrenv1.ListStackBackupsResponse, error) {
	if err := admission.CheckFormatFor(h.Store.Snapshot(), req); err != nil {
		return nil, err
	}
	page, err := h.Sets.List(ctx, req)
	for i, b := range page.GetBackups() {
		page.Backups[i] = forCaller(ctx, b)
	}
	if page != nil && req.GetFrom() == nil {
		page.Rehearsal = condition.New(h.Store.Snapshot(), time.Now()).RehearsalAge(req.GetStack())
	}
	return page, err
}
