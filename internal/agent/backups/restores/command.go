package restores

import (
	"context"
	"io"
	"sync"

	"github.com/cuemby/warren/internal/agent/backups/resticunit"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// reportBytes is the distance between two reports of a command's progress.
const reportBytes = 4 << 20

// Commands runs commands in tasks. exec.Server implements it.
type Commands interface {
	Run(ctx context.Context, taskID string, command []string, stdin io.Reader, stdout io.Writer) error
}

// Command runs a restore command, with the output of a backup command as its input. Both restic and the
// command must succeed.
func (s *Server) Command(ctx context.Context, p *warrenv1.RestoreCommandPurpose, stream resticunit.Stream) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	link := s.Restic.Connect(ctx, stream)
	defer link.Close()
	reader, writer := io.Pipe()
	context.AfterFunc(ctx, func() { writer.CloseWithError(context.Cause(ctx)) })
	var dumping sync.WaitGroup
	dumping.Go(func() {
		if _, err := link.Run(ctx, resticunit.Job{
			Repository: p.GetRepository(), Stdout: &progress{to: writer, link: link},
			Args: []string{"dump", "--no-lock", "--", p.GetRepository().GetSnapshot(), resticunit.Dump},
		}); err != nil {
			fail(err) // the command must not take this for the end of its input
			return
		}
		writer.Close()
	})
	if err := s.Commands.Run(ctx, p.GetTaskId(), p.GetCommand(), reader, io.Discard); err != nil {
		fail(err)
	}
	_, _ = io.Copy(io.Discard, reader) // commands such as tar stop at their own end mark
	dumping.Wait()
	return link.Report(&warrenv1.BackupReport{Done: true}) // fails with the cause of ctx
}

// progress is a writer that reports how much it has written.
type progress struct {
	to             io.Writer
	link           *resticunit.Link
	done, reported int64
}

// Write implements io.Writer.
func (p *progress) Write(data []byte) (int, error) {
	n, err := p.to.Write(data)
	p.done += int64(n)
	if err == nil && p.done-p.reported >= reportBytes {
		p.reported, err = p.done, p.link.Report(&warrenv1.BackupReport{DoneBytes: p.done})
	}
	return n, err
}
