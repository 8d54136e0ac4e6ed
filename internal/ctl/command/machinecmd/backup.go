package machinecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/command/datacmd"
	"github.com/cuemby/warren/internal/ctl/command/deploycmd"
	"github.com/cuemby/warren/internal/ctl/command/lookcmd"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ClusterBackup contains the commands about backups.
type ClusterBackup struct {
	Save   BackupSave   `cmd:"" default:"withargs" help:"Save the state of the cluster to a file."`
	Verify BackupVerify `cmd:"" aliases:"check,inspect" help:"Check a backup file and show its contents; needs no manager."`
}

// BackupSave is the command `cluster backup save FILE`. Users can omit the word save.
type BackupSave struct {
	File  string `arg:"" optional:"" help:"File to write; - for standard output. Not needed with --schedule."`
	Force bool   `short:"f" help:"Overwrite an existing file."`
	command.NewPassphraseFlags
	datacmd.RegularBackup
}

// Help returns the text below the usage line.
func (BackupSave) Help() string {
	return "The cluster keeps running during the backup. An unencrypted backup contains the cluster's keys: protect it like a private key. You can omit the word `save`.\n\n" +
		"Examples:\n\n    warrenctl cluster backup save --encrypt shop.backup\n\n    warrenctl cluster backup save --passphrase-file key - | ssh store 'cat > shop.backup'\n\n" +
		"    warrenctl cluster backup --schedule @daily --to s3://backups/shop --passphrase-file key"
}

// Run runs the command.
func (c *BackupSave) Run(ctx context.Context, s *command.Session) error {
	if err := c.RegularBackup.Check(c.File, c.Force); err != nil {
		return err
	}
	if c.Schedule != "" {
		return c.Create(ctx, s, c.NewPassphraseFlags, "cluster-backup", func(spec *warrenv1.ScheduleSpec, to *warrenv1.ScheduledBackup) {
			spec.Action = &warrenv1.ScheduleSpec_ClusterBackup{ClusterBackup: to}
		})
	}
	toStdout := c.File == "-"
	if toStdout && s.Out.Terminal {
		return failure.Usagef("cannot write a backup to a terminal: name a file, or redirect standard output")
	}
	passphrase, err := c.Choose(ctx, s, false)
	if err != nil {
		return err
	}
	var w *backupfile.Writer
	if toStdout {
		w, err = backupfile.Stream(s.Out, passphrase)
	} else {
		w, err = backupfile.Create(c.File, c.Force, passphrase)
	}
	if err != nil {
		return err
	}
	contents, err := saveCluster(ctx, s, w)
	if err != nil {
		return errors.Join(err, w.Abort())
	}
	if err := w.Commit(); err != nil {
		return err
	}
	say := s.Print
	if toStdout {
		say = func(line string) error { s.Err.Printf("%s", line); return nil }
	}
	if passphrase == "" {
		s.Warn("the backup is not encrypted, and it contains the cluster's keys: use --encrypt, or keep the file secret")
	}
	return say(fmt.Sprintf("Saved cluster %s at index %d: %s, sha256 %s", contents.Header.GetClusterName(), contents.Header.GetIndex(), view.Memory(w.Size()), w.Sum()))
}

// saveCluster writes the backup that the manager sends, and verifies it at the same time.
func saveCluster(ctx context.Context, s *command.Session, w io.Writer) (*backupfile.Contents, error) {
	stream, err := s.Cluster.BackupCluster(ctx, &warrenv1.BackupClusterRequest{})
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	read, write := io.Pipe()
	type checked struct {
		contents *backupfile.Contents
		err      error
	}
	done := make(chan checked, 1)
	go func() {
		c, err := backupfile.Check(read)
		done <- checked{c, err}
		_, _ = io.Copy(io.Discard, read) // so that the file is complete even if it is invalid
	}()
	meter := command.NewMeter(s.Err, "saved")
	both := io.MultiWriter(w, write, meter)
	var broke error
	for piece, failed := range rpc.Messages(stream) {
		if broke = failed; broke != nil {
			break
		}
		if _, err = both.Write(piece.GetPiece()); err != nil {
			break
		}
	}
	meter.End()
	write.Close()
	verdict := <-done
	switch {
	case err != nil:
		return nil, fmt.Errorf("write the backup: %w", err)
	case broke != nil:
		return nil, broke
	case verdict.err != nil:
		return nil, fmt.Errorf("the manager sent an invalid backup: %w", verdict.err)
	}
	return verdict.contents, nil
}

// BackupVerify is the command `cluster backup verify`.
type BackupVerify struct {
	Output string `short:"o" enum:"pretty,json,yaml" default:"pretty" help:"Output format: pretty, json or yaml." placeholder:"FORM"`
	File   string `arg:"" help:"Backup file; - for standard input."`
	command.PassphraseFlag
}

// Help returns the text below the usage line.
func (BackupVerify) Help() string {
	return "Example:\n\n    warrenctl cluster backup verify shop.backup"
}

// Run runs the command.
func (c *BackupVerify) Run(ctx context.Context, s *command.Session) error {
	in, _, err := datacmd.OpenBackup(s, c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	contents, r, err := check(ctx, c.PassphraseFlag, s, in)
	if err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}
	if c.Output != "pretty" {
		return output.Value(s.Out, c.Output, view.NewBackupFacts(contents, r.Encrypted, r.Size(), r.Sum()))
	}
	_, err = fmt.Fprint(s.Out, view.Backup(contents, r.Encrypted, r.Size(), r.Sum(), s.Now()))
	return err
}

// check reads a backup to its end and verifies it.
func check(ctx context.Context, p command.PassphraseFlag, s *command.Session, from io.Reader) (*backupfile.Contents, *backupfile.Reader, error) {
	r, err := backupfile.Open(from, func() (string, error) { return p.Ask(ctx, s) })
	if err != nil {
		return nil, nil, err
	}
	contents, err := backupfile.Check(r)
	return contents, r, err
}

// ClusterRestore is the command `cluster restore`.
type ClusterRestore struct {
	File          string `arg:"" help:"Backup file; - for standard input."`
	Force         bool   `short:"f" help:"Restore even if this manager is in a cluster. The backup replaces its state."`
	AdvertiseAddr string `help:"Address at which other machines reach this manager; overrides its configuration." placeholder:"HOST:PORT"`
	ListenAddr    string `help:"Address on which this manager listens; overrides its configuration." placeholder:"HOST:PORT"`
	command.PassphraseFlag
}

// Help returns the text below the usage line.
func (ClusterRestore) Help() string {
	return "The manager on this machine becomes the only manager of the restored cluster. If earlier managers of the cluster still run, " +
		"first run `warrenctl cluster leave --manager --force` on each of their machines. Then restore the backup. After that, they " +
		"can join the cluster again.\n\n" +
		"The restored cluster starts with all schedules, alerts and deploys from Git paused. `warrenctl schedule resume` and `warrenctl alert resume` " +
		"resume them.\n\n" +
		"Example:\n\n    warrenctl cluster restore shop.backup"
}

// Run runs the command.
func (c *ClusterRestore) Run(ctx context.Context, s *command.Session) error {
	in, size, err := datacmd.OpenBackup(s, c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	r, err := backupfile.Open(in, func() (string, error) { return c.Ask(ctx, s) })
	if err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}
	ctx, giveUp := context.WithCancel(ctx)
	defer giveUp()
	stream, err := s.Managers.RestoreManager(ctx)
	if err != nil {
		return err
	}
	meter := command.NewMeter(s.Err, "sent")
	meter.Total = size
	err = send(stream, &warrenv1.RestoreOptions{Force: c.Force, AdvertiseAddr: c.AdvertiseAddr, ListenAddr: c.ListenAddr}, io.TeeReader(r, meter))
	meter.End()
	if err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}
	res, err := stream.CloseAndReceive()
	if err != nil {
		return err
	}
	name := res.GetClusterName()
	if err := s.Print("Cluster " + name + " is restored. This is its only manager."); err != nil {
		return err
	}
	if err := s.Print("Nodes reconnect by themselves. To add managers, run `warrenctl cluster join-token manager`."); err != nil {
		return err
	}
	lookcmd.NoteRestoredAlerts(ctx, s)
	noteRestoredSchedules(ctx, s)
	return nil
}

// noteRestoredSchedules says that the schedules of a restored cluster are paused, and how to resume
// them.
func noteRestoredSchedules(ctx context.Context, s *command.Session) {
	schedules, err := command.Schedules.All(ctx, s)
	if err == nil && len(schedules) == 0 {
		return
	}
	s.Err.Printf("All schedules are paused. First restore the volumes that are lost: otherwise, backups of empty volumes replace the good ones.")
	if err != nil { // the cluster is restored, so the command has succeeded
		s.Warn(fmt.Sprintf("cannot list the schedules: %v. `warrenctl schedule ls` shows the paused ones", err))
		return
	}
	deploycmd.NotePaused(s, slices.DeleteFunc(schedules, func(schedule *warrenv1.Schedule) bool {
		return schedule.GetWrittenBy() != "warren" // a user had paused it before the backup
	}))
}

// send sends a backup. If the manager ends the call early, send returns no error: the manager's
// answer contains the reason.
func send(stream warrenv1connect.ManagerServiceRestoreManagerClientStream, o *warrenv1.RestoreOptions, from io.Reader) error {
	err := stream.Send(&warrenv1.RestoreManagerRequest{Message: &warrenv1.RestoreManagerRequest_Options{Options: o}})
	piece := make([]byte, command.PieceBytes)
	for err == nil {
		n, ended := io.ReadFull(from, piece)
		if n > 0 {
			err = stream.Send(&warrenv1.RestoreManagerRequest{Message: &warrenv1.RestoreManagerRequest_Piece{Piece: piece[:n]}})
		}
		if errors.Is(ended, io.EOF) || errors.Is(ended, io.ErrUnexpectedEOF) {
			return nil
		}
		if ended != nil {
			return ended
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
