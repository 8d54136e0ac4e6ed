package datacmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/archives/backupfile"
	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// VolumeBackup is the command `volume backup`.
type VolumeBackup struct {
	Stop   bool   `help:"Stop the volume's tasks to get a consistent backup. They start again when the files are saved or uploaded. On btrfs, they stop only for a moment."`
	Node   string `short:"n" complete:"node" help:"Node whose copy is backed up, if several nodes have one." placeholder:"NODE"`
	Force  bool   `short:"f" help:"Overwrite an existing file."`
	Volume string `arg:"" name:"volume" complete:"volume" help:"Name."`
	File   string `arg:"" optional:"" help:"File to write, a tar archive compressed with zstd; - for standard output. Not needed with --schedule."`
	command.NewPassphraseFlags
	RegularBackup
}

// Help returns the text below the usage line.
func (VolumeBackup) Help() string {
	return "Without --stop, tasks can change files during the backup. Many databases cannot start from such a backup. For them, use " +
		"--stop or the database's own backup tool.\n\n" +
		"With --stop, the tasks stay stopped until the backup is complete. For 100 GB at 100 Mbit/s, this takes more than two hours. " +
		"`warrenctl stack backup STACK` needs no stop, and uploads only the changes.\n\n" +
		"Examples:\n\n    warrenctl volume backup --stop pgdata pgdata.tar.zst\n\n    warrenctl volume backup uploads - | ssh store 'cat > uploads.tar.zst'\n\n" +
		"    warrenctl volume backup --stop pgdata --schedule @daily --to s3://backups/shop --passphrase-file key"
}

// Run runs the command.
func (c *VolumeBackup) Run(ctx context.Context, s *command.Session) error {
	if err := c.RegularBackup.Check(c.File, c.Force); err != nil {
		return err
	}
	warnOfInnerVolumes(ctx, s, c.Volume, "the backup does not contain", "back it up, too")
	if c.Schedule != "" {
		name := "backup-" + strings.ToLower(strings.ReplaceAll(c.Volume, ".", "-"))
		return c.Create(ctx, s, c.NewPassphraseFlags, name, func(spec *warrenv1.ScheduleSpec, to *warrenv1.ScheduledBackup) {
			spec.Action = &warrenv1.ScheduleSpec_VolumeBackup{VolumeBackup: &warrenv1.ScheduledVolumeBackup{Volume: c.Volume, Node: c.Node, Stop: c.Stop, Backup: to}}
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
	var stopped volumeUsers
	if c.Stop {
		stopped = usersOf(ctx, s, c.Volume)
	}
	first, last, err := c.receive(ctx, s, w)
	if err == nil {
		err = w.Commit()
	} else {
		err = errors.Join(err, w.Abort())
	}
	if err != nil {
		return err
	}
	if first.GetConsistency() == warrenv1.BackupConsistency_BACKUP_CONSISTENCY_LIVE {
		s.Warn("tasks may have changed files during the backup, so the files may not belong together: use --stop for a consistent backup")
	}
	line := fmt.Sprintf("Saved volume %s of node %s: %s of files in %s, sha256 %s", c.Volume, first.GetNode(), view.Memory(last.GetReadBytes()), view.Memory(w.Size()), w.Sum())
	if toStdout {
		s.Err.Printf("%s", line)
	} else if err := s.Print(line); err != nil {
		return err
	}
	return awaitUsers(ctx, s, command.LookOn{Quiet: !s.Err.Terminal}, stopped, "the volume is saved")
}

// receive writes the archive that the manager sends. It returns the first and the last message.
func (c *VolumeBackup) receive(ctx context.Context, s *command.Session, w io.Writer) (first, last *warrenv1.BackUpVolumeResponse, err error) {
	stream, err := s.Volumes.BackUpVolume(ctx, &warrenv1.BackUpVolumeRequest{Name: c.Volume, Node: c.Node, Stop: c.Stop})
	if err != nil {
		return nil, nil, err
	}
	defer stream.Close()
	meter := command.NewMeter(s.Err, "read")
	defer meter.End()
	var failed error
	for msg, err := range rpc.Messages(stream) {
		if failed = err; failed != nil {
			break
		}
		last = msg
		if first == nil {
			first = last
		}
		if why := msg.GetWaiting(); why != "" {
			s.Err.Printf("%s: %s", c.Volume, output.OneLine(why))
			continue
		}
		if _, err := w.Write(last.GetData()); err != nil {
			return nil, nil, fmt.Errorf("write the backup: %w", err)
		}
		meter.Show(last.GetReadBytes(), last.GetTotalBytes())
	}
	switch {
	case failed != nil:
		return nil, nil, failed
	case !last.GetDone():
		return nil, nil, errors.New("the manager ended the backup before it was complete: try again")
	}
	return first, last, nil
}

// VolumeRestore is the command `volume restore`.
type VolumeRestore struct {
	Replace bool   `help:"Overwrite a volume that is not empty. If its node is down, the backup is restored on another node."`
	Latest  bool   `help:"Restore the newest scheduled backup. Waits until the volume's services run."`
	Detach  bool   `short:"d" help:"Do not wait until the stopped services run again."`
	Stop    bool   `help:"Stop the tasks that use the volume until it is restored."`
	Node    string `short:"n" complete:"node" help:"Node that receives the files (default: the node that has the volume, or the node with the most free space)." placeholder:"NODE"`
	AddCopy bool   `help:"Restore into a new, separate copy of the volume on --node. Without this flag, the restore fails if the volume exists on other nodes, but not on that node. Use this for services with a task on each node."`
	Volume  string `arg:"" name:"volume" complete:"volume" help:"Name; the volume is created if it does not exist."`
	File    string `arg:"" optional:"" help:"Tar archive, which may be compressed with zstd or gzip, and encrypted; - for standard input. Not needed with --latest, --at or --backup."`
	stackBackupFlags
}

// Help returns the text below the usage line.
func (VolumeRestore) Help() string {
	return "The volume changes only when the whole archive has arrived. If the command fails or is interrupted, the volume keeps its files.\n\n" +
		"--at and --backup read the backups of the volume's stack instead. The command then asks, unless you give --yes or " +
		"--replace, and stops the volume's tasks by itself.\n\n" +
		"Examples:\n\n    warrenctl volume restore shop_uploads --at 03:00 --path avatars/7.png --output .\n\n" +
		"    warrenctl volume restore pgdata --latest --replace\n\n    warrenctl volume restore --stop --replace pgdata pgdata.tar.zst\n\n" +
		"    docker run --rm -v pgdata:/data busybox tar c -C /data . | warrenctl volume restore pgdata -"
}

// Run runs the command.
func (c *VolumeRestore) Run(ctx context.Context, s *command.Session) error {
	others := c.stackBackupFlags
	others.PassphraseFile = ""
	switch {
	case c.At != nil || c.Backup != nil:
		return c.restoreFromStack(ctx, s)
	case others != stackBackupFlags{}:
		return failure.Usagef("these flags are for the backups of a stack: choose one with --backup or --at, such as --at now")
	case c.Latest == (c.File != ""):
		return failure.Usagef("name either a file or --latest, or a backup of the volume's stack with --at")
	case c.Latest && c.PassphraseFile != "":
		return failure.Usagef("--latest needs no --passphrase-file: the managers have the passphrase of the schedule")
	}
	var stopped volumeUsers
	if c.Stop {
		stopped = usersOf(ctx, s, c.Volume)
	}
	warnOfInnerVolumes(ctx, s, c.Volume, "the restore does not change", "restore it separately")
	look := command.LookOn{Detach: c.Detach, Quiet: !s.Err.Terminal, Monitor: time.Second}
	var waiting []string // the services of a volume that was restored from a schedule's backup
	var err error
	if c.Latest {
		waiting, err = c.restoreLatest(ctx, s)
		err = c.pointToStack(ctx, s, err)
	} else {
		err = c.restoreFile(ctx, s)
	}
	switch {
	case err != nil:
		// The tasks may have been stopped. They start again with the files that they had.
		// The wait is short, because the restore may have failed together with their node.
		brief, cancel := context.WithTimeout(ctx, 15*time.Second)
		defer cancel()
		if ctx.Err() == nil {
			_ = awaitServices(brief, s, command.LookOn{Detach: c.Detach, Quiet: true}, stopped.working) // err is the cause
		}
		return err
	case c.Latest:
		look.Quiet = false
		return awaitServices(ctx, s, look, waiting)
	}
	return awaitUsers(ctx, s, look, stopped, "the volume is restored")
}

// restoreFile sends an archive to the managers, and prints the result.
func (c *VolumeRestore) restoreFile(ctx context.Context, s *command.Session) error {
	in, size, err := OpenBackup(s, c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	r, err := backupfile.Open(in, func() (string, error) { return c.Ask(ctx, s) })
	if err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := s.Volumes.RestoreVolume(ctx)
	if err != nil {
		return err
	}
	meter := command.NewMeter(s.Err, "sent")
	meter.Total = size
	err = c.send(stream, io.TeeReader(r, meter))
	meter.End()
	if err != nil {
		return fmt.Errorf("%s: %w", c.File, err)
	}
	res, err := stream.CloseAndReceive()
	if err != nil {
		return err
	}
	return c.report(s, res)
}

func (c *VolumeRestore) start() *warrenv1.RestoreVolumeStart {
	return &warrenv1.RestoreVolumeStart{Name: c.Volume, Node: c.Node, Replace: c.Replace, Stop: c.Stop, AddCopy: c.AddCopy}
}

// report prints the result of a restore.
func (c *VolumeRestore) report(s *command.Session, res *warrenv1.RestoreVolumeResponse) error {
	defer s.Warn(res.GetWarnings()...)
	files := texts.Plural(int(res.GetFiles()), "file")
	return s.Print(fmt.Sprintf("Restored volume %s on node %s: %s, %s", c.Volume, res.GetNode(), files, view.Memory(res.GetSizeBytes())))
}

// send sends an archive. If the manager ends the call early, send returns no error: the manager's
// answer contains the reason.
func (c *VolumeRestore) send(stream warrenv1connect.VolumeServiceRestoreVolumeClientStream, from io.Reader) error {
	err := stream.Send(&warrenv1.RestoreVolumeRequest{Start: c.start()})
	part := make([]byte, command.PieceBytes)
	for err == nil {
		n, ended := io.ReadFull(from, part)
		if n > 0 {
			err = stream.Send(&warrenv1.RestoreVolumeRequest{Data: part[:n]})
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

// VolumeMove is the command `volume move`.
type VolumeMove struct {
	To     string `required:"" complete:"node" help:"Node to move the volume to." placeholder:"NODE"`
	From   string `complete:"node" help:"Node whose copy moves, if several nodes have one." placeholder:"NODE"`
	Volume string `arg:"" name:"volume" complete:"volume" help:"Name."`
}

// Help returns the text below the usage line.
func (VolumeMove) Help() string {
	return "First, the new node pulls the images, checks that it can run the tasks, and receives the files. The tasks keep running " +
		"during this step. Then the command stops the tasks, copies what has changed, and starts the tasks on the new node. Other " +
		"volumes of these tasks on the same node move too. If the command is interrupted, one of the two nodes still has the complete " +
		"volume.\n\n" +
		"If you move a mirrored volume to the node with its second copy, nothing needs to be copied. For any other node, Warren first " +
		"moves the second copy there.\n\n" +
		"Example:\n\n    warrenctl volume move pgdata --to n2"
}

// Run runs the command.
func (c *VolumeMove) Run(ctx context.Context, s *command.Session) error {
	return MoveVolume(ctx, s, &warrenv1.MoveVolumeRequest{Name: c.Volume, To: c.To, From: c.From}, c.To)
}

// MoveVolume moves a volume, shows the progress, and prints the result. The parameter `host` is the
// name of the new node.
func MoveVolume(ctx context.Context, s *command.Session, req *warrenv1.MoveVolumeRequest, host string) error {
	users := usersOf(ctx, s, req.GetName())
	defer watchCopies(ctx, s)(req.GetName())
	stream, err := s.Volumes.MoveVolume(ctx, req)
	if err != nil {
		return err
	}
	defer stream.Close()
	shown := newCopyProgress(s.Streams, req.GetName())
	defer shown.End()
	var last *warrenv1.MoveVolumeResponse
	for msg, err := range rpc.Messages(stream) {
		if err != nil {
			if last.GetPhase() == warrenv1.MovePhase_MOVE_PHASE_STARTING {
				return fmt.Errorf("volume %s is on %s now, but its tasks may not run yet: %w", req.GetName(), host, err)
			}
			if shown.End(); ctx.Err() != nil {
				s.Err.Printf("The move is cancelled, unless it was already complete: `warrenctl volume ls` shows where the volume and its copies are.")
			}
			return err
		}
		last = msg
		shown.update(msg, msg.GetPreparing(), "starting the tasks on "+host)
	}
	shown.End()
	s.Warn(last.GetWarnings()...)
	result := "no task used it"
	switch {
	case last.GetPhase() != warrenv1.MovePhase_MOVE_PHASE_DONE:
		return errors.New("the manager ended the move before it was complete: `warrenctl volume inspect` shows where the volume is")
	case last.GetDowntime() == nil && len(users.working) == 0:
		result = "its tasks do not work yet: `warrenctl task ls` shows them"
	case last.GetDowntime() == nil:
		service, _, _ := strings.Cut(append(last.GetTasks(), "SERVICE")[0], ".") // older managers name no tasks
		return fmt.Errorf("volume %s is on %s now, but its tasks do not work yet: see `warrenctl why %s`", req.GetName(), host, service)
	case last.GetStoppedAt() != nil:
		result = "its tasks were stopped for " + last.GetDowntime().AsDuration().Round(100*time.Millisecond).String()
	case len(last.GetTasks()) > 0: // they have waited for the move, which has solved their problem
		result, users.warnings = "its tasks run now", nil
	}
	defer s.Warn(users.warnings...)
	return s.Print(fmt.Sprintf("Moved volume %s to %s; %s.", req.GetName(), host, result))
}

// copyProgress shows the progress of a move or a conversion: with a meter on a terminal, and otherwise
// with a line for each step.
type copyProgress struct {
	*command.Meter
	volume string
	now    func() time.Time
	pace   progress.Pace
}

// copyMessage is a message about the progress of a move or a conversion.
type copyMessage interface {
	GetPhase() warrenv1.MovePhase
	GetCopiedBytes() int64
	GetTotalBytes() int64
}

func newCopyProgress(streams *output.Streams, volume string) *copyProgress {
	return &copyProgress{Meter: command.NewMeter(streams.Err, "copied"), volume: volume, now: streams.Now}
}

// update shows a message. The two texts describe the first and the last phase.
func (p *copyProgress) update(msg copyMessage, copying, starting string) {
	if msg.GetPhase() == warrenv1.MovePhase_MOVE_PHASE_DONE {
		return
	}
	p.Note = map[warrenv1.MovePhase]string{
		warrenv1.MovePhase_MOVE_PHASE_STOPPING: "stopping the tasks", warrenv1.MovePhase_MOVE_PHASE_FINISHING: "copying the last changes",
		warrenv1.MovePhase_MOVE_PHASE_COPYING: copying, warrenv1.MovePhase_MOVE_PHASE_STARTING: starting,
	}[msg.GetPhase()]
	p.Show(msg.GetCopiedBytes(), msg.GetTotalBytes())
	step := p.Note
	if total := msg.GetTotalBytes(); step == "" && total > 0 && msg.GetPhase() == warrenv1.MovePhase_MOVE_PHASE_COPYING {
		step = fmt.Sprintf("%d %% copied", min(100, 100*msg.GetCopiedBytes()/total))
	}
	if !p.On.Terminal && p.pace.Due(step, p.now()) {
		p.On.Printf("%s: %s", p.volume, output.OneLine(step))
	}
}

// OpenBackup opens a file or standard input. It returns the size 0 if the size is not known.
func OpenBackup(s *command.Session, path string) (io.ReadCloser, int64, error) {
	if path == "-" {
		return io.NopCloser(s.In), 0, nil
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	if !info.Mode().IsRegular() {
		return f, 0, nil
	}
	return f, info.Size(), nil
}
