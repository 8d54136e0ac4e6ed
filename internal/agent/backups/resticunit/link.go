package resticunit

import (
	"context"
	"errors"
	"net/http"
	"sync"

	"github.com/cuemby/warren/internal/agent/volumes/transfer"
	"github.com/cuemby/warren/internal/archives/restic"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Stream is the agent's end of a stream. Several goroutines may call Send.
type Stream = transfer.Stream

// Link is a stream that carries the connection to the leader's repositories, steps and reports.
type Link struct {
	runner *Runner
	stream Stream
	ctx    context.Context //nolint:containedctx // ends with the stream
	cancel context.CancelCauseFunc
	steps  chan warrenv1.BackupStep
	proxy  func() (http.Handler, error)
}

// Connect receives all further messages of a stream. The caller must close the result.
func (r *Runner) Connect(ctx context.Context, s Stream) *Link {
	l := &Link{runner: r, stream: s, steps: make(chan warrenv1.BackupStep, 16)}
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	tunnel := restic.NewTunnel(func(data []byte) error { return l.Report(&warrenv1.BackupReport{Data: data}) })
	context.AfterFunc(l.ctx, tunnel.Close)
	// Open the HTTP/2 connection on first use, because the leader serves no repositories for a dry
	// run. Deliver cannot block in the meantime: the leader sends no data before the agent has
	// opened the connection.
	l.proxy = sync.OnceValues(func() (http.Handler, error) { return tunnel.Proxy(l.ctx) })
	go func() { l.cancel(l.receive(tunnel)) }()
	return l
}

func (l *Link) receive(tunnel *restic.Tunnel) error {
	for {
		m, err := l.stream.Receive(l.ctx)
		if err != nil {
			return err
		}
		tunnel.Deliver(m.GetData())
		if step := m.GetBackupStep(); step != warrenv1.BackupStep_BACKUP_STEP_UNSPECIFIED {
			select {
			case l.steps <- step:
			default:
				return errors.New("the leader has sent steps without waiting for their results")
			}
		}
	}
}

// Step waits for the leader's next step.
func (l *Link) Step(ctx context.Context) (warrenv1.BackupStep, error) {
	select {
	case step := <-l.steps:
		return step, nil
	case <-l.ctx.Done():
		return 0, context.Cause(l.ctx)
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	}
}

// Report sends a report to the leader.
func (l *Link) Report(report *warrenv1.BackupReport) error {
	if err := context.Cause(l.ctx); err != nil {
		return err
	}
	return l.stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Backup{Backup: report}})
}

// Close ends the connection to the repositories, but not the stream.
func (l *Link) Close() { l.cancel(nil) }
