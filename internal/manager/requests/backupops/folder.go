package backupops

import (
	"context"
	"errors"
	"io"
	"os"
	"path"
	"slices"

	"github.com/cuemby/warren/internal/manager/backup/sets"
	"github.com/cuemby/warren/internal/manager/backup/targets"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ReadBackupFolder implements warrenv1connect.BackupServiceHandler. For a file, the first message
// contains only the size of the range.
func (h *Handler) ReadBackupFolder(ctx context.Context, req *warrenv1.ReadBackupFolderRequest,
	stream warrenv1connect.BackupServiceReadBackupFolderServerStream,
) error {
	name := req.GetName()
	inside := sets.InSet(name) || name == "" && req.GetList()
	if !inside || !path.IsAbs(req.GetTo()) || req.GetOffset() < 0 || req.GetLength() < 0 {
		return refusal.InvalidField("name", "is not a part of the backups of a stack")
	}
	hostname, _ := os.Hostname() // only for messages
	tree, err := targets.OpenTree(targets.Settings{To: req.GetTo(), Manager: hostname})
	if err != nil {
		return err
	}
	defer tree.Close()
	if req.GetList() {
		err = sendEntries(ctx, tree, name, stream.Send)
	} else {
		err = sendRange(ctx, tree, req, stream.Send)
	}
	switch {
	case errors.Is(err, targets.ErrMissing):
		return refusal.NotFound("%v", err)
	case err != nil:
		return refusal.NotPossible("%v", err)
	}
	return nil
}

type folderSender func(*warrenv1.ReadBackupFolderResponse) error

func sendEntries(ctx context.Context, tree *targets.Tree, dir string, send folderSender) error {
	files, err := tree.List(ctx, dir, false)
	for page := range slices.Chunk(files, 1000) {
		sizes := map[string]int64{}
		for _, f := range page {
			if f.Incomplete == "" && sets.InSet(path.Join(dir, f.Name)) {
				sizes[f.Name] = f.Size
			}
		}
		if err := send(&warrenv1.ReadBackupFolderResponse{Files: sizes}); err != nil {
			return err
		}
	}
	return err
}

func sendRange(ctx context.Context, tree *targets.Tree, req *warrenv1.ReadBackupFolderRequest, send folderSender) error {
	part, err := tree.Open(ctx, req.GetName(), req.GetOffset(), req.GetLength())
	if err != nil {
		return err
	}
	defer part.Close()
	if err := send(&warrenv1.ReadBackupFolderResponse{Files: map[string]int64{req.GetName(): part.Size}}); err != nil {
		return err
	}
	_, err = io.Copy(dataSender(func(data []byte) error { return send(&warrenv1.ReadBackupFolderResponse{Data: data}) }), part)
	return err
}
