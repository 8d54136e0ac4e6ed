package machinecmd

import (
	"context"
	"encoding/pem"
	"io"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/progress"
	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ClusterCA contains the commands about the cluster's certificate authority.
type ClusterCA struct {
	Rotate CARotate `cmd:"" aliases:"replace" help:"Replace the certificate authority (CA) without downtime."`
	Ls     CALs     `cmd:"" aliases:"list" help:"List the cluster's CAs. During a rotation, there are two."`
	Show   CAShow   `cmd:"" aliases:"get" help:"Print the certificates of the trusted CAs as PEM."`
}

// CARotate is the command `cluster ca rotate`.
type CARotate struct {
	Detach  bool           `short:"d" group:"Progress" help:"Return at once, without waiting for the result."`
	Quiet   bool           `short:"q" group:"Progress" help:"Wait, but show no progress."`
	Timeout *time.Duration `group:"Progress" help:"Stop waiting after this time; 0 for no limit. Default: no limit on a terminal; in scripts, stop after 10m without progress." placeholder:"DURATION"`
}

// Help returns the text below the usage line.
func (CARotate) Help() string {
	return "All nodes and managers get certificates from the new CA. Then Warren removes the old CA. A machine that is down delays this " +
		"until it is back, or until you remove it. Users who do not run warrenctl during the rotation need a new context file " +
		"afterwards.\n\n" +
		"Prints the digest of the new CA to standard output, and progress to standard error. Ctrl-C stops watching; the rotation " +
		"continues. Run the command again to watch a rotation that is in progress." + `

Example:

    warrenctl cluster ca rotate`
}

// Run runs the command.
func (c *CARotate) Run(ctx context.Context, s *command.Session) error {
	res, err := s.Client.Trust.RotateCA(ctx, &warrenv1.RotateCARequest{})
	if err != nil {
		return err
	}
	s.RenewForNewCA()
	begun := res.GetTrust()
	if len(begun.GetAuthorities()) == 0 {
		return command.ErrNoCA
	}
	if err := s.Print(begun.GetAuthorities()[0].GetDigest()); err != nil || c.Detach {
		return err
	}
	streams := *s.Streams
	if c.Quiet {
		streams.Err = output.Stream{Writer: io.Discard}
	}
	streams.Err.Printf("Users who do not run warrenctl before the rotation ends lose their access. " +
		"Give each a new context with `warrenctl user rm` and `warrenctl user create`.")
	limits := progress.Limits{}
	switch {
	case c.Timeout != nil:
		limits.Timeout = *c.Timeout
	case !s.Err.Terminal:
		limits.Stall = command.StallLimit
	}
	return progress.FollowRotation(ctx, s.Client, &streams, begun, limits)
}

// CALs is the command `cluster ca ls`.
type CALs struct {
	output.ListFlags `set:"columns={{.Digest}}: {{.Status}}"`
}

// Run runs the command.
func (c *CALs) Run(ctx context.Context, s *command.Session) error {
	trust, err := s.CurrentTrust(ctx)
	if err != nil {
		return err
	}
	if len(trust.GetAuthorities()) > 1 {
		said := append([]string{progress.RenewedOf(trust)}, progress.WaitingFor(trust)...)
		s.Err.Printf("CA rotation in progress since %s: %s.", view.Ago(trust.GetRotationStartedAt(), s.Now()), strings.Join(said, "; "))
	}
	return c.List(s.Out, view.Authorities(trust, s.Now()))
}

// CAShow is the command `cluster ca show`.
type CAShow struct {
	Output string `short:"o" enum:"pem,json,yaml" default:"pem" help:"Output format: pem, json or yaml." placeholder:"FORM"`
}

// Help returns the text below the usage line.
func (CAShow) Help() string {
	return "The first certificate belongs to the CA that currently issues certificates. Other programs can verify managers with it:\n\n    warrenctl cluster ca show > ca.pem && curl --cacert ca.pem https://MANAGER:7420/"
}

// Run runs the command.
func (c *CAShow) Run(ctx context.Context, s *command.Session) error {
	trust, err := s.CurrentTrust(ctx)
	if err != nil {
		return err
	}
	if c.Output != "pem" {
		return output.ListFlags{Output: c.Output}.List(s.Out, view.Authorities(trust, s.Now()))
	}
	for _, ca := range trust.GetAuthorities() {
		if err := pem.Encode(s.Out, &pem.Block{Type: "CERTIFICATE", Bytes: ca.GetCertificate()}); err != nil {
			return err
		}
	}
	return nil
}
