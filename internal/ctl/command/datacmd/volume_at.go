package datacmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/cuemby/warren/internal/archives/filecopy"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// stackBackupFlags are the flags with which `volume restore` reads the backups of a stack.
type stackBackupFlags struct {
	RestoreFlags
	Stack  string  `complete:"stack" help:"Stack whose backups are read (default: the volume's stack)." placeholder:"STACK"`
	Path   string  `help:"With --output: copy only this file or folder of the volume." placeholder:"PATH"`
	Output *string `short:"o" help:"Copy files to this computer, and leave the volume unchanged. Give a folder, a new name, or - for a tar archive. The values json and yaml instead choose the output format of a restore." placeholder:"PATH"`
}

// restoreFromStack restores the volume, or copies files, from a backup of its stack.
func (c *VolumeRestore) restoreFromStack(ctx context.Context, s *command.Session) error {
	if c.Latest || c.File != "" || c.AddCopy {
		return failure.Usagef("--at and --backup read the backups of a stack: give no file, --latest or --add-copy")
	}
	res, err := s.Volumes.GetVolume(ctx, &warrenv1.GetVolumeRequest{Name: c.Volume})
	c.Stack = cmp.Or(c.Stack, res.GetEntry().GetVolume().GetSpec().GetLabels()[specs.StackLabel])
	if c.Stack == "" {
		if err != nil && connect.CodeOf(err) != connect.CodeNotFound {
			return err
		}
		return failure.Usagef("no stack has a volume named %s: see `warrenctl volume ls`, or name the stack whose "+
			"backups contain it with --stack", c.Volume)
	}
	form := "text"
	if c.Output != nil {
		if form = *c.Output; form != "json" && form != "yaml" {
			return c.copyFiles(ctx, s, *c.Output)
		}
	}
	if c.Path != "" {
		return failure.Usagef("--path copies files to this computer: name a folder, as in `--output .`")
	}
	users := usersOf(ctx, s, c.Volume)
	c.Yes = c.Yes || c.Replace
	req := &warrenv1.RestoreStackRequest{Stack: c.Stack, Volume: c.Volume, DataOnly: true, Node: c.Node}
	if result, err := c.Restore(ctx, s, req, form, false); err != nil || result == nil {
		return err
	}
	return awaitUsers(ctx, s, command.LookOn{Detach: c.Detach, Monitor: time.Second}, users, "the volume is restored")
}

// copyFiles copies files from a backup to this computer.
func (c *VolumeRestore) copyFiles(ctx context.Context, s *command.Session, destination string) error {
	source := strings.TrimPrefix(path.Clean("/"+c.Path), "/")
	name := path.Base(cmp.Or(source, c.Volume))
	var to *filecopy.Location
	switch {
	case c.DryRun || c.NoBackup || c.Stop:
		return failure.Usagef("--output does not change the volume: leave out --dry-run, --no-backup and --stop")
	case destination == "" || destination == "-" && s.Out.Terminal:
		return failure.Usagef("--output: name a file or folder, or give - and redirect standard output")
	case destination != "-":
		local, err := lookcmd.LocalPath(destination)
		if err == nil {
			to, err = filecopy.FindDestination(filecopy.Local, local)
		}
		if err != nil {
			return err
		}
		defer to.Close()
		if to.IsFolder() {
			destination = strings.TrimRight(destination, "/") + "/" + name
		}
		if _, err := os.Lstat(destination); err == nil && !c.Replace {
			return fmt.Errorf("%s already exists: choose another --output, or overwrite it with --replace", destination)
		}
	}
	choice, err := c.choice(ctx, s)
	if err != nil {
		return err
	}
	stream, err := s.Backups.CopyFromBackup(ctx, &warrenv1.CopyFromBackupRequest{
		Stack: c.Stack, Backup: choice, Volume: c.Volume, Node: c.Node, Path: source,
	})
	if err != nil {
		return err
	}
	defer stream.Close()
	first, err := stream.Receive()
	if err != nil {
		return err
	}
	s.Err.Printf("Chose %s.", view.ChosenBackup(first.GetBackup(), s.Now()))
	s.Warn(first.GetBackup().GetWarnings()...)
	meter := command.NewMeter(s.Err, "copied")
	defer meter.End()
	from := &backupReader{stream: stream, part: first.GetData()}
	if to == nil {
		_, err := io.Copy(s.Out, io.TeeReader(from, meter))
		return err
	}
	result, err := filecopy.Receive(ctx, io.TeeReader(from, meter), to, filecopy.Options{Name: name})
	if err == nil {
		_, err = io.Copy(io.Discard, from) // the manager can report a failure after the end of the archive
	}
	meter.End()
	switch {
	case err != nil && result.Files > 0:
		return fmt.Errorf("the copy in %s is incomplete: %w", destination, err)
	case err != nil:
		return err
	}
	files := texts.Plural(int(result.Files), "file")
	return s.Print(fmt.Sprintf("Copied %s, %s, to %s", files, view.Memory(result.Bytes), destination))
}

// backupReader reads the archive that the manager sends.
type backupReader struct {
	stream warrenv1connect.BackupServiceCopyFromBackupClientStream
	part   []byte
	ended  bool
}

// Read implements io.Reader.
func (r *backupReader) Read(b []byte) (int, error) {
	for len(r.part) == 0 {
		if r.ended {
			return 0, io.EOF
		}
		msg, err := r.stream.Receive()
		r.ended = errors.Is(err, io.EOF)
		if err != nil && !r.ended {
			return 0, err
		}
		r.part = msg.GetData()
	}
	n := copy(b, r.part)
	r.part = r.part[n:]
	return n, nil
}

// pointToStack replaces the error that --latest has found no archive, if the volume's stack has backups.
func (c *VolumeRestore) pointToStack(ctx context.Context, s *command.Session, err error) error {
	if code := connect.CodeOf(err); code != connect.CodeNotFound && code != connect.CodePermissionDenied {
		return err
	}
	res, _ := s.Volumes.GetVolume(ctx, &warrenv1.GetVolumeRequest{Name: c.Volume})
	if e := res.GetEntry(); e.GetStackBackupAt() == nil || e.GetLastBackup() != nil {
		return err
	}
	return fmt.Errorf("volume %s has no backups of its own, but those of its stack contain it: "+
		"restore the newest one with `warrenctl volume restore %[1]s --at now`", c.Volume)
}
