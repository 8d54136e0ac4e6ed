package images

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/containerd/containerd/v2/client"
	contentproxy "github.com/containerd/containerd/v2/core/content/proxy"
	"github.com/containerd/containerd/v2/pkg/namespaces"
	"github.com/containerd/errdefs"
	"github.com/containerd/log"
	"github.com/sirupsen/logrus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
)

// Connection is the agent's connection to containerd. The store and the runtime share it.
type Connection struct {
	*client.Client
	namespace string
	logger    *slog.Logger
	silence   *log.Entry
}

// connect returns a connection. It succeeds while containerd is down, because the client connects with
// the first call.
func connect(o Options) (*Connection, error) {
	descriptions := &descriptionStore{}
	c, err := client.New(o.Address, client.WithDefaultNamespace(o.Namespace), client.WithDefaultRuntime(Shim),
		client.WithDialOpts(dialOptions()), client.WithServices(client.WithContentStore(descriptions)))
	if err != nil {
		return nil, fmt.Errorf("connect to containerd at %s: %w", o.Address, err)
	}
	descriptions.Store = contentproxy.NewContentStore(c.Conn())
	silent := &logrus.Logger{Out: io.Discard, Formatter: new(logrus.TextFormatter), Level: logrus.PanicLevel}
	return &Connection{Client: c, namespace: o.Namespace, logger: o.Logger, silence: logrus.NewEntry(silent)}, nil
}

// Shim is the name of containerd's runtime for Warren's containers.
const Shim = "io.containerd.runc.v2"

// dialOptions returns options for a quick reconnect after a restart of containerd: the client tries
// several times a second, and calls wait for the connection.
func dialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 250 * time.Millisecond},
			MinConnectTimeout: time.Second,
		}),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", trimUnix(address))
		}),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
	}
}

func trimUnix(address string) string {
	const scheme = "unix://"
	if len(address) > len(scheme) && address[:len(scheme)] == scheme {
		return address[len(scheme):]
	}
	return address
}

// Context returns a context for calls to containerd. It has our containerd namespace, and a logger
// that discards the messages of the client library, because the library's errors contain the same
// information.
func (c *Connection) Context(ctx context.Context) context.Context {
	return log.WithLogger(namespaces.WithNamespace(ctx, c.namespace), c.silence)
}

// Do runs an operation against containerd and repeats it while containerd is unavailable. All
// operations can be repeated.
func (c *Connection) Do(ctx context.Context, operation func(context.Context) error) error {
	ctx = c.Context(ctx)
	for {
		err := operation(ctx)
		if err == nil || !errdefs.IsUnavailable(err) {
			return err
		}
		c.logger.Debug("containerd became unavailable during a call; retrying", "error", err)
		// If containerd cannot be reached, the next call waits for the connection. But containerd
		// may also answer that something else is unavailable. Without this pause, the loop would
		// then call containerd again and again without a wait.
		select {
		case <-ctx.Done():
			return err
		case <-time.After(50 * time.Millisecond):
		}
	}
}
