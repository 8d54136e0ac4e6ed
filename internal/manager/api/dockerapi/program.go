package dockerapi

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/moby/moby/api/types"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// programStream connects a client with a program in a task.
type programStream interface {
	send(*warrenv1.ProgramInput) error
	receive() (*warrenv1.ProgramOutput, error)
}

// execStream is the stream of a program that a client has started beside the task's own one.
type execStream struct {
	warrenv1connect.ExecServiceExecTaskClientStream
}

func (s execStream) send(in *warrenv1.ProgramInput) error {
	return s.Send(&warrenv1.ExecTaskRequest{Input: in})
}

func (s execStream) receive() (*warrenv1.ProgramOutput, error) {
	m, err := s.Receive()
	return m.GetOutput(), err
}

// attachStream is the stream of the task's own program.
type attachStream struct {
	warrenv1connect.ExecServiceAttachTaskClientStream
}

func (s attachStream) send(in *warrenv1.ProgramInput) error {
	return s.Send(&warrenv1.AttachTaskRequest{Input: in})
}

func (s attachStream) receive() (*warrenv1.ProgramOutput, error) {
	m, err := s.Receive()
	return m.GetOutput(), err
}

// sendInput sends the client's input to the program, and the new sizes of its terminal, until ctx ends.
// If the program takes no input, sendInput only reads it.
func sendInput(ctx context.Context, client io.Reader, takesInput bool, sizes <-chan *warrenv1.TerminalSize, stream programStream) {
	inputs := make(chan *warrenv1.ProgramInput)
	go func() {
		for {
			data := make([]byte, 32<<10)
			n, err := client.Read(data)
			select {
			case inputs <- &warrenv1.ProgramInput{Data: data[:n], End: err != nil}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	for {
		var input *warrenv1.ProgramInput
		select {
		case size := <-sizes:
			input = &warrenv1.ProgramInput{Terminal: size}
		case input = <-inputs:
			if !takesInput {
				continue
			}
		case <-ctx.Done():
			return
		}
		if stream.send(input) != nil {
			return // receive returns the reason
		}
	}
}

// sendOutput sends a program's output to the client until the program ends, and returns how it ended.
// The result is nil if the connection ended first. The argument `output` is the first part.
func sendOutput(output *warrenv1.ProgramOutput, stream programStream, client io.Writer, terminal bool) *warrenv1.ProgramEnded {
	for {
		var out []byte
		add := func(data []byte, stderr bool) {
			if !terminal && len(data) > 0 {
				out = appendHeader(out, stderr, len(data))
			}
			out = append(out, data...)
		}
		add(output.GetStdout(), false)
		add(output.GetStderr(), true)
		ended := output.GetEnded()
		if ended.GetProblem() != "" {
			add([]byte(ended.GetProblem()+"\r\n"), true)
		}
		if _, err := client.Write(out); err != nil || ended != nil {
			return ended
		}
		var err error
		if output, err = stream.receive(); err != nil {
			return nil
		}
	}
}

// hijack takes over the client's connection, which then carries a program's input and output. It answers
// like Docker (moby: daemon/server/router/container/exec.go).
func hijack(w http.ResponseWriter, r *http.Request, terminal bool) (net.Conn, io.Reader, error) {
	conn, buffered, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, nil, problem(http.StatusBadRequest, "the connection cannot carry a program's input: use HTTP/1.1 (%v)", err)
	}
	_ = conn.SetDeadline(time.Time{})
	kind := types.MediaTypeRawStream
	if !terminal && minorOf(r.Context()) >= 42 {
		kind = types.MediaTypeMultiplexedStream
	}
	answer := "HTTP/1.1 200 OK\r\nContent-Type: " + kind + "\r\n\r\n"
	if r.Header.Get("Upgrade") != "" {
		answer = "HTTP/1.1 101 UPGRADED\r\nContent-Type: " + kind + "\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n"
	}
	if _, err := io.WriteString(conn, answer); err != nil {
		return nil, nil, errors.Join(err, conn.Close())
	}
	return conn, buffered.Reader, nil
}
