package lookcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/archives/filecopy"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Cp is the command `cp`.
type Cp struct {
	Archive     bool   `short:"a" help:"Keep file owners, setuid bits, capabilities and ACLs."`
	FollowLink  bool   `short:"L" help:"If SOURCE is a symbolic link, copy the file or folder that it points to."`
	Quiet       bool   `short:"q" help:"Show no progress."`
	Source      string `arg:"" help:"TASK:PATH, SERVICE:PATH, a local path, or - for a tar archive on standard input."`
	Destination string `arg:"" help:"TASK:PATH, SERVICE:PATH, a local path, or - for a tar archive on standard output."`
}

// Help returns the text below the usage line.
func (Cp) Help() string {
	return "If the destination folder exists, it keeps its owner, permissions and other files. To copy only the contents of a folder, " +
		"end the source with \"/.\". Sockets, pipes and devices are left out. The image does not need to contain tar.\n\n" +
		"Examples:\n\n    warrenctl cp web.1:/etc/nginx .\n\n    warrenctl cp nginx.conf web.1:/etc/nginx/\n\n" +
		"    warrenctl cp web.1:/var/log - | tar tv"
}

// Run runs the command.
func (c *Cp) Run(ctx context.Context, s *command.Session) error {
	from, source := splitTaskPath(c.Source)
	to, destination := splitTaskPath(c.Destination)
	var err error
	switch {
	case from != "" && to != "":
		return failure.Usagef("cannot copy from one task to another: copy to a local folder first")
	case from == "" && to == "":
		return failure.Usagef("neither %s nor %s is in a task: write TASK:PATH or SERVICE:PATH", c.Source, c.Destination)
	case source == "" || destination == "":
		return failure.Usagef("a path is empty")
	case from != "":
		err = c.fromTask(ctx, s, from, source)
	default:
		err = c.toTask(ctx, s, to, destination)
	}
	if err != nil && ctx.Err() != nil {
		target := c.Destination
		if target == "-" {
			target = "the archive"
		}
		s.Err.Printf("The copy was interrupted: some files may be missing in %s.", target)
		return failure.ErrInterrupted
	}
	return err
}

// splitTaskPath splits TASK:PATH. The task is empty if the argument is a local path. Like Docker, it
// also treats a path as local if it begins with a slash or a dot.
func splitTaskPath(arg string) (task, path string) {
	task, path, found := strings.Cut(arg, ":")
	if !found || strings.HasPrefix(arg, "/") || strings.HasPrefix(arg, ".") || filepath.IsAbs(arg) { // such as C:\x on Windows
		return "", arg
	}
	return task, path
}

// LocalPath returns the absolute path of a file on this machine.
func LocalPath(path string) (string, error) {
	if drive := filepath.VolumeName(path); drive != "" { // only on Windows
		return drive + filecopy.Absolute("/", filepath.ToSlash(path[len(drive):])), nil
	}
	dir, err := os.Getwd()
	return filecopy.Absolute(filepath.ToSlash(dir), filepath.ToSlash(path)), err
}

func (c *Cp) fromTask(ctx context.Context, s *command.Session, task, source string) error {
	var to *filecopy.Location
	if c.Destination != "-" {
		path, err := LocalPath(c.Destination)
		if err != nil {
			return err
		}
		if to, err = filecopy.FindDestination(filecopy.Local, path); err != nil {
			return err
		}
		defer to.Close()
	} else if s.Out.Terminal {
		return failure.Usagef("cannot write an archive to a terminal: name a file or folder, or redirect standard output")
	}
	stream, err := s.Exec.CopyFromTask(ctx, &warrenv1.CopyFromTaskRequest{Task: task, Path: source, FollowLink: c.FollowLink})
	if err != nil {
		return err
	}
	defer stream.Close()
	meter := c.meter(s, "copied")
	defer meter.End()
	from := &download{stream: stream, meter: meter}
	if to == nil {
		_, err := io.Copy(s.Out, from)
		return err
	}
	result, err := filecopy.Receive(ctx, from, to, filecopy.Options{
		Name: filecopy.Name(filecopy.Absolute("/", source)),
		// Only root can give files to other users. If another user copies files, tar and cp ignore
		// the owners too.
		KeepOwners: c.Archive && os.Geteuid() == 0,
	})
	if err != nil {
		return incomplete(err, from.begun)
	}
	c.report(s, meter, result.Files, result.Bytes)
	return nil
}

// incomplete adds a note to an error: some files may have been copied.
func incomplete(err error, begun bool) error {
	if !begun {
		return err
	}
	return fmt.Errorf("the copy is incomplete: %w", err)
}

func (c *Cp) meter(s *command.Session, verb string) *command.Meter {
	on := s.Err
	on.Terminal = on.Terminal && !c.Quiet
	m := command.NewMeter(on, verb)
	m.Delay = time.Second
	return m
}

// report prints the result, if the user watches.
func (c *Cp) report(s *command.Session, m *command.Meter, files, bytes int64) {
	m.End()
	if m.On.Terminal {
		s.Err.Printf("Copied %s, %s, to %s.", texts.Plural(uint64(files), "file"), view.Memory(bytes), c.Destination) //nolint:gosec // a count
	}
}

// download reads the archive that the manager sends.
type download struct {
	stream warrenv1connect.ExecServiceCopyFromTaskClientStream
	meter  *command.Meter
	part   []byte
	begun  bool
	done   bool
}

// Read implements io.Reader.
func (d *download) Read(b []byte) (int, error) {
	for len(d.part) == 0 {
		if d.done {
			return 0, io.EOF
		}
		m, err := d.stream.Receive()
		if errors.Is(err, io.EOF) {
			return 0, errors.New("the manager has ended the copy early: try again")
		}
		if err != nil {
			return 0, err
		}
		d.part, d.done, d.begun = m.GetData(), m.GetDone(), true
		d.meter.Show(m.GetReadBytes(), m.GetTotalBytes())
	}
	n := copy(b, d.part)
	d.part = d.part[n:]
	return n, nil
}

func (c *Cp) toTask(ctx context.Context, s *command.Session, task, destination string) error {
	var from *filecopy.Location
	if c.Source != "-" {
		path, err := LocalPath(c.Source)
		if err != nil {
			return err
		}
		if from, err = filecopy.FindSource(filecopy.Local, path, c.FollowLink); err != nil {
			return err
		}
		defer from.Close()
	}
	calling, cancel := context.WithCancel(ctx) // if the archive cannot be completed, the manager must not wait for the rest
	defer cancel()
	// The generated client can receive the answer only after the end of the request.
	stream, err := s.Raw.CallClientStream(calling, connect.Spec{
		StreamType: connect.StreamTypeClient, Procedure: warrenv1connect.ExecServiceCopyToTaskProcedure,
	})
	if err != nil {
		return err
	}
	closeRequest := func() { _ = stream.CloseSend() } // if this fails, the answer has the reason
	defer closeRequest()
	meter := c.meter(s, "sent")
	defer meter.End()
	err = stream.Send(&warrenv1.CopyToTaskRequest{Start: &warrenv1.CopyToStart{
		Task: task, Path: destination, KeepOwners: c.Archive, Extract: from == nil,
	}})
	answer := receiveCopyAnswer(stream)
	if err == nil {
		var archive io.Reader
		if from == nil {
			archive = answer.interrupt(calling, s.In)
		}
		err = sendFiles(calling, &upload{stream: stream, meter: meter}, from, archive)
	}
	if err == nil {
		err = stream.Send(&warrenv1.CopyToTaskRequest{Done: true})
	}
	if err != nil && !errors.Is(err, io.EOF) { // EOF: the manager has ended the call, and its answer has the reason
		return err
	}
	closeRequest()
	<-answer.arrived
	if answer.err != nil {
		return answer.err
	}
	c.report(s, meter, answer.result.GetFiles(), answer.result.GetSizeBytes())
	if service, err := s.Services.GetService(ctx, &warrenv1.GetServiceRequest{Ref: task}); err == nil {
		if running := service.GetEntry().GetProgress().GetRunning(); running > 1 {
			s.Warn(fmt.Sprintf("the files were copied to only one of the %d tasks of service %s: copy them to each task, such as %s.1",
				running, task, service.GetEntry().GetService().GetSpec().GetName()))
		}
	}
	return nil
}

// copyAnswer is the manager's answer to a copy. It may arrive before the whole archive was sent, for
// example because the task has ended.
type copyAnswer struct {
	arrived chan struct{} // closed when the other fields are set
	result  warrenv1.CopyToTaskResponse
	err     error
}

// errAnswered ends the sending of an archive. It wraps io.EOF, as the errors of stream.Send do.
var errAnswered = fmt.Errorf("the manager has ended the copy: %w", io.EOF)

// receiveCopyAnswer waits in the background for the answer. Call it only after the first message
// was sent.
func receiveCopyAnswer(stream connect.ClientStream) *copyAnswer {
	a := &copyAnswer{arrived: make(chan struct{})}
	go func() {
		defer close(a.arrived)
		a.err = stream.Receive(&a.result)
	}()
	return a
}

// interrupt returns a reader of standard input that also fails when ctx ends or the answer arrives.
// The goroutine that reads standard input may continue to wait, because nothing can interrupt its
// read. This does no harm, because the process ends soon.
func (a *copyAnswer) interrupt(ctx context.Context, stdin io.Reader) io.Reader {
	r, w := io.Pipe()
	go func() {
		_, err := io.Copy(w, stdin)
		w.CloseWithError(err) // nil is the end of the input
	}()
	go func() {
		select {
		case <-a.arrived:
			w.CloseWithError(errAnswered)
		case <-ctx.Done():
			w.CloseWithError(ctx.Err())
		}
	}()
	return r
}

// sendFiles writes an archive of the files at a location, or the given archive if the location is
// nil.
func sendFiles(ctx context.Context, to *upload, from *filecopy.Location, archive io.Reader) error {
	buffered := bufio.NewWriterSize(to, command.PieceBytes)
	if from == nil {
		_, err := io.Copy(buffered, archive)
		return errors.Join(err, buffered.Flush())
	}
	if to.meter.On.Terminal {
		defer time.AfterFunc(to.meter.Delay, func() { to.total.Store(from.Size(ctx)) }).Stop()
	}
	to.archive = filecopy.NewWriter(buffered)
	if err := filecopy.Send(ctx, to.archive, from); err != nil {
		return err
	}
	return buffered.Flush()
}

// upload sends an archive to the manager.
type upload struct {
	stream  connect.ClientStream
	meter   *command.Meter
	archive *filecopy.Writer // nil if the archive comes from standard input
	total   atomic.Int64
	sent    int64
}

// Write implements io.Writer.
func (u *upload) Write(b []byte) (int, error) {
	for sent := 0; sent < len(b); {
		part := b[sent:min(len(b), sent+command.PieceBytes)]
		if err := u.stream.Send(&warrenv1.CopyToTaskRequest{Data: part}); err != nil {
			return sent, err
		}
		sent += len(part)
		u.sent += int64(len(part))
		if u.archive != nil {
			u.meter.Show(u.archive.Read.Load(), u.total.Load())
		} else {
			u.meter.Show(u.sent, 0)
		}
	}
	return len(b), nil
}
