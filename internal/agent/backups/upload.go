package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/cuemby/warren/internal/agent/backups/localcopy"
	"github.com/cuemby/warren/internal/agent/backups/resticunit"
	"github.com/cuemby/warren/internal/agent/volumes/nodefolder"
	"github.com/cuemby/warren/internal/archives/restic"
	"github.com/cuemby/warren/internal/texts"
)

func (p *part) upload(ctx context.Context) error {
	before, after := localcopy.Check, localcopy.Check
	switch p.result.GetMethod() {
	case methodCommand:
		return p.uploadOutput(ctx)
	case methodFiles:
		before, after = localcopy.BeginLive, localcopy.EndLive
	case methodStopped:
		if p.captured != "" && p.updateCopy(localcopy.Complete) != nil {
			p.captured = "" // the original is as good
		}
	}
	_, err := p.ask(before)
	if err == nil {
		err = p.uploadFiles(ctx, p.GetRepository().GetSnapshot())
	}
	if err == nil {
		_, err = p.ask(after)
		p.result.Unwritten = p.result.GetUnwritten() && p.isUnwritten(ctx) // before and after the capture
	}
	return err
}

// uploadFiles runs restic, which skips the files that have not changed since the snapshot `parent`.
func (p *part) uploadFiles(ctx context.Context, parent string) error {
	// Without --force, restic would choose a parent itself, perhaps from a backup that has failed.
	job := resticunit.Job{Args: []string{resticunit.Data, "--force"}, Source: p.path, Mirrored: p.mirrored()}
	if p.captured != "" {
		job.Source, job.Mirrored = nodefolder.Resolve(p.captured), false
	}
	if parent != "" {
		job.Args[1] = "--parent=" + parent
	}
	if parent != "" || p.result.GetSizeBytes() > 0 {
		job.Args = append(job.Args, "--no-scan") // only the progress would need it
	}
	for _, pattern := range p.skip {
		job.Args = append(job.Args, "--exclude="+resticunit.Data+pattern)
	}
	var vanished bool
	var unreadable error
	job.FileError = func(path, message string) {
		if p.GetMethod() == methodFiles && path != resticunit.Data && hasVanished(message) {
			vanished = true
		} else if unreadable == nil {
			unreadable = fmt.Errorf("restic cannot save %s: %s", texts.Shorten(path, 200), texts.Tail(message, 300))
		}
	}
	err := p.runRestic(ctx, job)
	if errors.Is(err, restic.ErrIncomplete) && (vanished || unreadable != nil) {
		err = unreadable
	}
	if err != nil && parent != "" && blamesParent(err.Error(), parent) {
		p.warn("the previous backup is missing or damaged in the target, so all files were read again")
		return p.uploadFiles(ctx, "")
	}
	return err
}

// hasVanished and blamesParent read the texts of restic's errors, which have no codes.
func hasVanished(message string) bool {
	return slices.ContainsFunc([]string{": no such file or directory", ": not a directory", "changed type, refusing to archive"},
		func(end string) bool { return strings.HasSuffix(strings.TrimSpace(message), end) })
}

func blamesParent(message, parent string) bool {
	return slices.ContainsFunc([]string{texts.Head(parent, 8), "the repository could be damaged", "not found in the repository index"},
		func(text string) bool { return strings.Contains(message, text) })
}

// uploadOutput saves the output of the backup command. If it fails, restic writes no snapshot.
func (p *part) uploadOutput(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	from, to := io.Pipe()
	output := &counter{Writer: to}
	var failed error
	var running sync.WaitGroup
	running.Go(func() {
		if failed = p.Run(ctx, p.GetTaskId(), p.GetCommand(), nil, output); failed == nil && output.bytes == 0 {
			failed = errors.New("the command has printed nothing: it must write the data to its standard output")
		}
		to.CloseWithError(failed)
	})
	err := p.runRestic(ctx, resticunit.Job{Args: []string{"--stdin", "--stdin-filename", resticunit.Dump}, Stdin: from})
	cancel()
	from.Close()
	running.Wait()
	if err = cmp.Or(err, failed); err == nil && output.bytes != p.result.GetSizeBytes() {
		return fmt.Errorf("the command has printed %d bytes, but restic has saved %d: try again", output.bytes, p.result.GetSizeBytes())
	}
	return err
}

type counter struct {
	io.Writer
	bytes int64
}

func (c *counter) Write(b []byte) (int, error) {
	c.bytes += int64(len(b))
	return c.Writer.Write(b)
}

func (p *part) runRestic(ctx context.Context, job resticunit.Job) error {
	size := p.result.GetSizeBytes()
	job.Repository, job.Args = p.GetRepository(), append([]string{"backup", "--tag=" + p.purpose.GetBackupId()}, job.Args...)
	job.Progress = func(done, total int64) { p.progress(done, max(size, total)) }
	summary, err := p.link.Run(ctx, job)
	p.result.Snapshot, p.result.SizeBytes = summary.Snapshot, summary.SizeBytes
	p.result.AddedBytes += summary.AddedBytes
	p.progress(summary.SizeBytes, summary.SizeBytes)
	if summary.Snapshot == "" && (err == nil || errors.Is(err, restic.ErrIncomplete)) {
		return errors.New("restic has reported no snapshot")
	}
	return err
}
