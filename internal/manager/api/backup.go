package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/manager/backup"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Restorer is a manager that can be restored from a backup.
type Restorer interface {
	// Admit checks whether the manager accepts a backup, before the backup is sent. `self` is the
	// id that the manager will have after the restore, or "" if it will get a new id. `folder` is
	// the manager's data folder, where the backup is prepared. Admit fails with
	// consensus.ErrInitialized if the manager already belongs to a cluster and the options do not
	// set force.
	Admit(ctx context.Context, o *warrenv1.RestoreOptions) (self, folder string, err error)
	// Restore makes this manager the only manager of the cluster in the backup. If the manager
	// already has keys, Restore must delete them first (keyring.Ring.Delete), even if they belong
	// to the same cluster: they may be encrypted with a newer key than the one in the backup.
	Restore(ctx context.Context, o *warrenv1.RestoreOptions, r *backup.Restoration) error
}

// restoreManager implements RestoreManager. It changes the manager only after the backup has been
// received, checked and prepared.
func restoreManager(ctx context.Context, stream warrenv1connect.ManagerServiceRestoreManagerServerStream, to Restorer) (*warrenv1.RestoreManagerResponse, error) {
	first, err := stream.Receive()
	if errors.Is(err, io.EOF) {
		return nil, refusal.Errorf(refusal.Mistake, "restore: the request is empty: send the options first, then the backup")
	}
	if err != nil {
		return nil, err
	}
	o := first.GetOptions()
	if o == nil {
		return nil, refusal.Errorf(refusal.Mistake, "restore: the first message must contain the options")
	}
	self, folder, err := to.Admit(ctx, o)
	if err != nil {
		return nil, err
	}
	r, err := backup.Receive(folder, &received{stream: stream}, self, time.Now())
	if err != nil {
		return nil, restoreError(err)
	}
	defer r.Close()
	if err := to.Restore(ctx, o, r); err != nil {
		return nil, err
	}
	return &warrenv1.RestoreManagerResponse{ClusterId: r.Header.GetClusterId(), ClusterName: r.Header.GetClusterName()}, nil
}

// restoreError converts the error that RestoreManager returns to its caller. If the backup cannot
// be used, restoreError adds the Connect code that fits the reason.
func restoreError(err error) error {
	switch {
	case errors.Is(err, backupfile.ErrNewer):
		return rpc.NewError(connect.CodeFailedPrecondition, err)
	case errors.Is(err, backupfile.ErrNotBackup):
		return rpc.NewError(connect.CodeInvalidArgument, err)
	case errors.Is(err, backupfile.ErrTruncated), errors.Is(err, backupfile.ErrAltered):
		return rpc.NewError(connect.CodeDataLoss, err)
	}
	return err
}

// received is a reader that returns the backup from the messages of a stream.
type received struct {
	stream warrenv1connect.ManagerServiceRestoreManagerServerStream
	piece  []byte
}

// Read implements io.Reader.
func (r *received) Read(b []byte) (int, error) {
	for len(r.piece) == 0 {
		message, err := r.stream.Receive()
		if errors.Is(err, io.EOF) {
			return 0, io.EOF
		}
		if err != nil {
			return 0, fmt.Errorf("receive: %w", err)
		}
		if message.GetOptions() != nil {
			return 0, refusal.Errorf(refusal.Mistake, "restore: only the first message may contain options")
		}
		r.piece = message.GetPiece()
	}
	n := copy(b, r.piece)
	r.piece = r.piece[n:]
	return n, nil
}
