package targets

import (
	"context"
	"errors"
	"io"
	"time"
)

// stallTime limits how long a Tree waits for a target that neither accepts nor returns data.
const stallTime = 2 * time.Minute

var errStalled = errors.New("the folder or S3 server has not accepted or returned any data for 2 minutes")

// watch ends an operation when the target stalls. The operation's context carries it.
type watch struct{ timer *time.Timer }

func watchOf(ctx context.Context) watch {
	w, _ := ctx.Value(watch{}).(watch)
	return w
}

func (w watch) restart() {
	if w.timer != nil {
		w.timer.Reset(stallTime)
	}
}

// watched runs an operation. A file server that does not answer can block a system call forever, so
// the operation can continue after watched has returned an error. Its results must not be read then.
func watched(ctx context.Context, operation func(context.Context) error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	w := watch{time.AfterFunc(stallTime, func() { cancel(errStalled) })}
	defer w.timer.Stop()
	done := make(chan error, 1)
	go func() { done <- operation(context.WithValue(ctx, watch{}, w)) }()
	select {
	case err := <-done:
		if ctx.Err() == nil {
			return err
		}
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// unwatched stops the watch during a read or a write that waits for the caller, and not for the target.
type unwatched struct {
	transfer func([]byte) (int, error)
	watch
}

// Read implements io.Reader.
func (u unwatched) Read(b []byte) (int, error) {
	u.timer.Stop()
	defer u.restart()
	return u.transfer(b)
}

// Write implements io.Writer.
func (u unwatched) Write(b []byte) (int, error) { return u.Read(b) }

// sentBody restarts the watch whenever the server has accepted a part of a request.
type sentBody struct {
	io.ReadSeeker
	watch
}

// Read implements io.Reader.
func (s sentBody) Read(b []byte) (int, error) {
	s.restart()
	return s.ReadSeeker.Read(b)
}
