package sets

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/cuemby/warren/internal/archives/restic"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// maxReports limits the reports that wait for Receive. An agent sends one result for each step.
const maxReports = 8

// Stream is a stream to an agent. A *relay.Stream implements it.
type Stream interface {
	Receive(context.Context) (*warrenv1.RelayRequest, error)
	Send(context.Context, *warrenv1.RelayResponse) error
	Close()
}

// Session serves repositories on a stream. Only the session may receive from the stream.
type Session struct {
	reports chan *warrenv1.BackupReport // closed after err was set
	err     error
	cancel  context.CancelCauseFunc
	running sync.WaitGroup
}

func serve(ctx context.Context, stream Stream, h *server) *Session {
	ctx, h.fail = context.WithCancelCause(ctx)
	s := &Session{reports: make(chan *warrenv1.BackupReport, maxReports), cancel: h.fail}
	tunnel := restic.NewTunnel(func(data []byte) error { return stream.Send(ctx, &warrenv1.RelayResponse{Data: data}) })
	s.running.Go(func() { tunnel.Serve(ctx, h) })
	s.running.Go(func() {
		defer close(s.reports)
		defer stream.Close()
		s.cancel(s.read(ctx, stream, tunnel))
		s.err = context.Cause(ctx)
	})
	return s
}

func (s *Session) read(ctx context.Context, stream Stream, tunnel *restic.Tunnel) error {
	for {
		m, err := stream.Receive(ctx)
		if err := cmp.Or(err, ctx.Err()); err != nil {
			return err
		}
		switch report := m.GetBackup(); {
		case report == nil || len(report.GetData()) > 0:
			tunnel.Deliver(report.GetData())
		case len(s.reports) == maxReports:
			return errors.New("the node's agent has sent more results than it was asked for")
		case report.GetDone() || report.GetFinal() || len(s.reports) == 0:
			s.reports <- report
		}
	}
}

// Receive returns the agent's next report. Reports of progress are dropped while another report waits.
// It returns the errors of the stream, or the error of the target as soon as this fails.
func (s *Session) Receive(ctx context.Context) (*warrenv1.BackupReport, error) {
	select {
	case report, open := <-s.reports:
		if !open {
			return nil, s.err
		}
		return report, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Close closes the stream, and waits until no request is being answered.
func (s *Session) Close() {
	s.cancel(nil)
	s.running.Wait()
}
