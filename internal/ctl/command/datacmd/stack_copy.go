package datacmd

import (
	"context"
	"errors"
	"strings"
	"time"

	"golang.org/x/net/idna"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// CopyFlags are the flags and arguments of `stack copy`.
type CopyFlags struct {
	At      *string        `xor:"choice" help:"Copy the last backup up to this local time, such as '10m ago'. Default: the present data." placeholder:"TIME"`
	Backup  *string        `xor:"choice" help:"Copy a backup with an id from \"stack backup ls\"." placeholder:"ID"`
	NoData  bool           `help:"Begin with empty volumes."`
	Replace bool           `help:"Renew a copy of the same stack, which loses its data. Flags that you leave out keep their values."`
	Expires *time.Duration `help:"Remove the copy with its data after this time; 0 for never." placeholder:"DURATION"`
	Node    string         `short:"n" complete:"node" help:"Node for the data. Default: Warren chooses." placeholder:"NODE"`
	DryRun  bool           `aliases:"plan" help:"Change nothing. Show how the copy would differ."`
	Output  string         `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml." placeholder:"FORM"`

	Route        []string `group:"Openings" help:"Serve the routes of a host name under a new one, with a password." placeholder:"HOST=NEW"`
	PasswordFile string   `group:"Openings" help:"File with the password of the routes. Default: a random one." placeholder:"PATH" type:"existingfile"`
	Public       *bool    `group:"Openings" negatable:"" help:"Serve the routes without the copy's password."`
	Outbound     *bool    `group:"Openings" negatable:"" help:"Allow connections to the outside, with the original's secrets."`
	Schedules    *bool    `group:"Openings" negatable:"" help:"Run the scheduled jobs."`
	Share        *bool    `group:"Openings" negatable:"" help:"Give the data and secrets to users whose --stack is the copy."`

	Stack string `arg:"" complete:"stack" help:"Name of the original stack."`
	Copy  string `arg:"" help:"Name of the copy."`
}

func (f *CopyFlags) request(ctx context.Context, s *command.Session) (req *warrenv1.CopyStackRequest, err error) {
	if !specs.IsName(f.Copy) {
		return nil, failure.Usagef("%q is no name for a copy: use a-z, 0-9, - and _, as in staging", f.Copy)
	}
	req = &warrenv1.CopyStackRequest{
		Stack: f.Stack, Copy: f.Copy, NoData: f.NoData, Replace: f.Replace, DryRun: f.DryRun, Node: f.Node,
		Openings: &warrenv1.CopyOpenings{Routes: map[string]string{}, Public: f.Public, Outbound: f.Outbound, Schedules: f.Schedules, Share: f.Share},
	}
	for _, route := range f.Route {
		ascii, _ := idna.ToASCII(strings.ToLower(strings.Replace(route, "=", ".=.", 1))) // the managers check the names
		from, to, _ := strings.Cut(ascii, ".=.")
		if from == "" || to == "" || strings.ContainsAny(route, ":/") || req.GetOpenings().GetRoutes()[from] != "" {
			return nil, failure.Usagef("--route %q: give each host name one new name, as in shop.example.com=staging.example.com", route)
		}
		req.Openings.Routes[from] = to
	}
	if f.Expires != nil {
		req.Expires = durationpb.New(*f.Expires)
	}
	if f.PasswordFile != "" {
		if req.Password, err = s.SecretFrom(f.PasswordFile); err != nil {
			return nil, err
		}
		if req.GetPassword() == "" || strings.ContainsAny(req.GetPassword(), "\r\n") {
			return nil, failure.Usagef("--password-file: the file must have one line with the password")
		}
	}
	if f.At != nil || f.Backup != nil {
		req.Backup, err = (&RestoreFlags{At: f.At, Backup: f.Backup}).choice(ctx, s)
	}
	return req, err
}

// Make creates the copy, and prints its plan, progress and result. It returns nil after a dry run.
func (f *CopyFlags) Make(ctx context.Context, s *command.Session, quiet bool) (*warrenv1.DeployStackResponse, error) {
	req, err := f.request(ctx, s)
	if err != nil {
		return nil, err
	}
	if !s.Supports(ctx, req) {
		return nil, errors.New("copies of stacks can be used when the whole cluster has been upgraded: see `warrenctl version`")
	}
	stream, err := s.Backups.CopyStack(ctx, req)
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	shown := newBackupProgress(s, quiet, f.Copy)
	var plan *warrenv1.RestoreStackResponse
	for {
		msg, err := stream.Receive()
		if err != nil {
			return nil, shown.failed(ctx, err, "The command is cancelled, unless it was almost complete: see `warrenctl stack ls`.")
		}
		switch r := msg.GetRestore(); {
		case r.GetBackup() != nil:
			shown.End()
			plan = r
			if err := f.showPlan(s, msg, quiet); err != nil || f.DryRun {
				return nil, err
			}
		case r.GetDone():
			shown.End()
			s.Warn(r.GetWarnings()...)
			r.Backup, r.Parts = plan.GetBackup(), plan.GetParts()
			return r.GetDeploy(), f.showResult(s, msg)
		default:
			shown.update(r.GetProgress())
		}
	}
}

func (f *CopyFlags) showPlan(s *command.Session, msg *warrenv1.CopyStackResponse, quiet bool) (err error) {
	plan, on := msg.GetRestore(), s.Err
	if f.At != nil || f.Backup != nil {
		s.Err.Printf("Chose %s.", view.ChosenBackup(plan.GetBackup(), s.Now()))
	}
	if f.DryRun {
		on = s.Out
		defer s.Err.Printf("Nothing has changed.")
	}
	defer s.Warn(plan.GetWarnings()...)
	switch {
	case f.DryRun && f.Output != "text":
		return output.Document(on, f.Output, msg)
	case quiet && !f.DryRun:
		return nil
	case len(plan.GetParts()) > 0:
		table := view.BackupParts(plan.GetParts())
		table.Columns[2].Wide = true                           // the method concerns the original
		table.Columns[3].Wide = plan.GetBackup().GetId() == "" // only a backup has sizes
		err = errors.Join(output.ListFlags{}.List(on, table), on.Println(""))
	}
	ShowIsolation(on, plan.GetDeploy())
	return err
}

// ShowIsolation prints what the managers have changed in a deploy, because the stack is a copy.
func ShowIsolation(on output.Stream, deploy *warrenv1.DeployStackResponse) {
	for i, line := range deploy.GetIsolation() {
		if i == 0 {
			on.Printf("Because the stack is a copy, it gets:")
		}
		on.Printf("  %s", output.OneLine(line))
	}
}

func (f *CopyFlags) showResult(s *command.Session, msg *warrenv1.CopyStackResponse) error {
	if f.Output != "text" {
		return output.Document(s.Out, f.Output, msg)
	}
	c, text := msg.GetRestore().GetDeploy().GetStack().GetCopy(), "Copied stack "+f.Stack+" to "+f.Copy
	if c.GetExpiresAt() != nil {
		text += ", which is removed in " + texts.Age(c.GetExpiresAt().AsTime().Sub(s.Now()))
	}
	if err := s.Print(text); err != nil || msg.GetPassword() == "" {
		return err
	}
	return s.Print("Where a route asks for a login, give the user " + f.Copy + " and the password " + msg.GetPassword() + " (shown only now)")
}
