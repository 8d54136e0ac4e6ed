package enrollment

import (
	"cmp"
	"context"
	"io"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ConnectToManager returns a client of the manager at an address. It does not compress, because most
// of the data is encrypted.
func (e *Enrollment) ConnectToManager(addr string) (client *connect.Client, closeClient func()) {
	return connectTo(addr, e.o.Credentials.ClientConfig(), rpc.Uncompressed)
}

// ReadBackupFile returns the file of a backup from the disk of the manager at an address.
func (e *Enrollment) ReadBackupFile(ctx context.Context, addr string, req *warrenv1.ReadBackupFileRequest) (io.ReadCloser, error) {
	client, closeClient := e.ConnectToManager(addr)
	stream, err := warrenv1connect.NewVolumeServiceClient(client).ReadBackupFile(ctx, req)
	if err != nil {
		closeClient()
		return nil, err
	}
	file, to := io.Pipe()
	// The manager's refusal arrives instead of the first message.
	first, refused := stream.Receive()
	go func() { // ends with the stream, or when the file is closed
		defer closeClient()
		defer stream.Close()
		if refused != nil {
			return
		}
		_, err := to.Write(first.GetData())
		for msg, failed := range rpc.Messages(stream) {
			if err = cmp.Or(err, failed); err != nil {
				break
			}
			_, err = to.Write(msg.GetData())
		}
		to.CloseWithError(err)
	}()
	return file, refused
}
