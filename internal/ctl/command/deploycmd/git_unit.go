package deploycmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"

	"github.com/cuemby/warren/internal/ctl/client"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/gitsource"
	"github.com/cuemby/warren/internal/texts"
)

// GitUnit is the hidden command that the units warren-git-fetch and warren-git-deploy run. Its
// standard input is a connection to the leader, and $TMPDIR is an empty folder (docs/design/git.md).
type GitUnit struct {
	Args []string `arg:""`
}

// Run runs the command.
func (c *GitUnit) Run(ctx context.Context, s *command.Session) error {
	switch c.Args[0] {
	case "fetch":
		return fetchCommit(ctx)
	case "ssh": // git adds the arguments for OpenSSH
		return gitsource.SSH(ctx, os.Stdin, os.Stdout)
	case "deploy":
		return serveJob(ctx, s)
	}
	return failure.Usagef("only the managers' units run this command")
}

func fetchCommit(ctx context.Context) error {
	leader, err := net.FileConn(os.Stdin)
	if err != nil {
		return err
	}
	var req gitsource.FetchRequest
	self, err := os.Executable()
	if err := errors.Join(err, json.NewDecoder(leader).Decode(&req)); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		defer cancel()
		_, _ = io.Copy(io.Discard, leader) // until the leader closes the connection
	}()
	return gitsource.Fetch(ctx, req, os.TempDir(), texts.ShellWord(self)+" __git ssh", leader)
}

func serveJob(ctx context.Context, s *command.Session) error {
	leader, err := net.FileConn(os.Stdin)
	if err != nil {
		return err
	}
	if s.Client, err = client.New(client.Options{Conn: leader}); err != nil {
		return err
	}
	call := func(path string, body []byte, read func(io.Reader) error) error {
		// A body that is a plain reader makes the client try only once.
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.Base.String()+path, io.MultiReader(bytes.NewReader(body)))
		if err != nil {
			return err
		}
		res, err := s.Transport.RoundTrip(req)
		if err != nil {
			return err
		}
		return errors.Join(read(res.Body), res.Body.Close())
	}
	d := commitDeploy{top: filepath.Join(os.TempDir(), "repository")}
	if call(gitsource.JobPath, nil, func(r io.Reader) error { return json.NewDecoder(r).Decode(&d.Job) }) != nil {
		return nil //nolint:nilerr // the leader has no job, because the fetch has failed
	}
	var result gitsource.Result
	if err := call(gitsource.FilesPath, nil, d.unpack); err != nil {
		result.Error = err.Error()
	} else {
		result = d.run(ctx, s.Client)
	}
	body, err := json.Marshal(result)
	if err != nil {
		return err
	}
	return call(gitsource.ResultPath, body, func(io.Reader) error { return nil })
}
