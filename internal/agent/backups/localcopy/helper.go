package localcopy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/volumes/helperproc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// HelperCommand is the argument with which the agent starts its own binary as the helper process.
const HelperCommand = "backup-files"

// DataName is the name of the copy in Job.Dir.
const DataName = "data"

// Job describes the files of a helper process.
type Job struct {
	// Source is a folder or a regular file. Its path contains no symbolic links.
	Source string
	// Skip has patterns of path.Match for paths in Source that are left out, such as "/cache".
	Skip []string
	// Dir is the folder for the copy and its index. Only Update and Complete need it to exist.
	Dir string
}

// Request is what the helper process does next. Each request fails if the source has been replaced.
type Request byte

// The requests that the agent sends to the helper process.
const (
	Check     Request = iota // nothing else
	Measure                  // count the data, and the room for a copy
	Flush                    // write the file system's changes to the disk
	Update                   // update the copy while programs write
	Complete                 // update the copy while no program writes
	BeginLive                // call it before restic reads files that programs write
	EndLive                  // call it afterwards
)

// Result is the answer to a request.
type Result struct {
	// Size counts the bytes of all files, and Changed of those that may have differed from the copy.
	Size, Changed int64
	// Needed is the additional room for the copy, and Free is the room that it may use.
	Needed, Free int64
	// Disturbed is a path that has changed during Complete. The copy is then of no single moment.
	Disturbed string
	// NoRoom means that the request has failed because the copy does not fit.
	NoRoom         bool
	Warning, Error string
}

// Helper is a running helper process. It serves one request at a time.
type Helper struct {
	stream stream
	ended  chan struct{}
	err    error // valid after ended is closed
}

// Start starts a helper process, which is killed when ctx ends. While it copies, it calls `progress`
// with the number of bytes that it has read.
func Start(ctx context.Context, job Job, progress func(int64)) (*Helper, error) {
	process, err := helperproc.Start(HelperCommand, job)
	if err != nil {
		return nil, err
	}
	h := &Helper{
		stream: stream{make(chan Request, 1), make(chan []byte, 1), progress},
		ended:  make(chan struct{}),
	}
	go func() {
		defer close(h.ended)
		h.err = cmp.Or(process.Relay(ctx, h.stream), helperproc.ErrKilled)
	}()
	return h, nil
}

// Do sends a request, and waits for its result.
func (h *Helper) Do(request Request) (r Result, err error) {
	select {
	case h.stream.requests <- request:
	case <-h.ended:
	}
	select {
	case answer := <-h.stream.answers:
		if err = json.Unmarshal(answer, &r); r.Error != "" {
			err = errors.New(r.Error)
		}
		return r, err
	case <-h.ended:
		return r, h.err
	}
}

// stream implements helperproc.Stream in the agent.
type stream struct {
	requests chan Request
	answers  chan []byte
	progress func(int64)
}

func (s stream) Send(m *warrenv1.RelayRequest) error {
	if report := m.GetBackup(); report.GetDone() {
		s.answers <- report.GetData()
	} else {
		s.progress(report.GetDoneBytes())
	}
	return nil
}

func (s stream) Receive(ctx context.Context) (*warrenv1.RelayResponse, error) {
	select {
	case request := <-s.requests:
		return &warrenv1.RelayResponse{Data: []byte{byte(request)}}, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// Help runs the helper process, and returns its exit code.
func Help(stdin io.Reader, stdout io.Writer) int {
	// If memory runs out, the backup must fail before any task does.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
	return helperproc.Serve(stdin, stdout, func(ctx context.Context, job Job, s helperproc.Stream) error {
		send := func(r *warrenv1.BackupReport) {
			_ = s.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Backup{Backup: r}}) // or ctx ends
		}
		w, err := open(job, func(n int64) { send(&warrenv1.BackupReport{DoneBytes: n}) })
		if err != nil {
			return err
		}
		for {
			m, err := s.Receive(ctx)
			if err != nil {
				return err
			}
			result, err := w.do(ctx, Request(m.GetData()[0]))
			if err != nil {
				result.Error, result.NoRoom = err.Error(), errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT)
			}
			answer, _ := json.Marshal(result) // its types cannot fail
			send(&warrenv1.BackupReport{Done: true, Data: answer})
		}
	})
}

// worker is the state of a helper process.
type worker struct {
	Job
	progress func(int64)
	source   *os.File
	// index describes the copy after this process's last pass. It is nil before the first one.
	index index
	// These fields are set by beginLive.
	began  time.Time
	mapped map[uint64]bool
}

func open(job Job, progress func(int64)) (*worker, error) {
	source, err := os.OpenFile(job.Source, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	w := &worker{Job: job, source: source, progress: progress}
	return w, w.check()
}

// check fails if the open source was deleted, moved or covered, or was reached through a link.
func (w *worker) check() error {
	at, _ := os.Readlink(pathOf(int(w.source.Fd())))
	before, _ := w.source.Stat()
	if now, _ := os.Lstat(w.Source); at != w.Source || !os.SameFile(before, now) {
		return fmt.Errorf("%s was replaced or deleted during the backup: try again", w.Source)
	}
	return nil
}

func (w *worker) do(ctx context.Context, request Request) (r Result, err error) {
	switch request {
	case Measure:
		r, err = w.measure(ctx)
	case Flush:
		err = unix.Syncfs(int(w.source.Fd()))
	case Update, Complete:
		r, err = w.update(ctx, request == Complete)
	case BeginLive:
		err = w.beginLive()
	case EndLive:
		err = w.endLive(ctx)
	}
	return r, cmp.Or(w.check(), err)
}
