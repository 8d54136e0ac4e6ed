package targets

import (
	"context"
	"errors"
	"fmt"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

var errReadOnly = errors.New("the folder of another manager can only be read")

// remote reads a folder on the disk of another manager.
type remote struct {
	path, manager string
	client        warrenv1connect.BackupServiceClient
	closeClient   func()
}

// OpenRemote returns a read-only Tree for a folder of the manager with this hostname. It has no deep
// lists.
func OpenRemote(path, manager string, client *connect.Client, closeClient func()) *Tree {
	return newTree(remote{path, manager, warrenv1connect.NewBackupServiceClient(client), closeClient})
}

func (r remote) entries(ctx context.Context, dir string, _ bool) (files []File, _ error) {
	stream, err := r.client.ReadBackupFolder(ctx, &warrenv1.ReadBackupFolderRequest{To: r.path, Name: dir, List: true})
	if err != nil {
		return nil, r.explain(err)
	}
	defer stream.Close()
	for m, err := range rpc.Messages(stream) {
		if err != nil {
			return nil, r.explain(err)
		}
		for name, size := range m.GetFiles() {
			files = append(files, File{Name: name, Size: size})
		}
	}
	return files, nil
}

func (r remote) open(ctx context.Context, name string, offset, length int64) (Part, error) {
	stream, err := r.client.ReadBackupFolder(ctx, &warrenv1.ReadBackupFolderRequest{To: r.path, Name: name, Offset: offset, Length: length})
	if err != nil {
		return Part{}, r.explain(err)
	}
	first, err := stream.Receive()
	if err != nil {
		_ = stream.Close()
		return Part{}, r.explain(err)
	}
	content, to := io.Pipe()
	go func() { // ends with the stream, or when the part is closed
		defer stream.Close()
		defer to.Close()
		for m, err := range rpc.Messages(stream) {
			if err == nil {
				_, err = to.Write(m.GetData())
			}
			if err != nil {
				to.CloseWithError(r.explain(err))
				return
			}
		}
	}()
	return Part{content, first.GetFiles()[name]}, nil
}

// explain does not wrap the error of the call, whose code would become that of the user's call.
func (r remote) explain(err error) error {
	cause := errors.New(err.Error())
	switch connect.CodeOf(err) {
	case connect.CodeNotFound:
		cause = ErrMissing
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded:
		return fmt.Errorf("manager %s does not answer: bring it back to use the backups in its folder %s", r.manager, r.path)
	}
	return fmt.Errorf("read %s on manager %s: %w", r.path, r.manager, cause)
}

func (remote) put(context.Context, string, io.Reader, int64, bool) error { return errReadOnly }

// Remove implements storage.
func (remote) Remove(context.Context, File) error { return errReadOnly }

// Close implements storage.
func (r remote) Close() { r.closeClient() }
