package lookcmd

import (
	"context"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// History is the command `history`.
type History struct {
	Name   string `arg:"" optional:"" complete:"stack" help:"Name of a stack, a service or a node. Default: the whole cluster."`
	At     string `xor:"since,until" help:"Show the hour around this time, such as 03:00 or 'yesterday 14:00'." placeholder:"WHEN"`
	Since  string `xor:"since" help:"Show what happened since this time, such as 2h, yesterday or 2026-11-23. Default: 24h." placeholder:"WHEN"`
	Until  string `xor:"until" help:"Show what happened until this time." placeholder:"WHEN"`
	User   string `help:"Show only what this user did. Admins also see each call." placeholder:"NAME"`
	Diff   bool   `help:"Show the changed settings below each change."`
	All    bool   `short:"a" help:"Also show routine steps, and each repetition of a failure."`
	Output string `short:"o" enum:"text,json,yaml" default:"text" help:"Output format: text, json or yaml. json and yaml imply --all." placeholder:"FORM"`
}

// Help returns the text below the usage line.
func (History) Help() string {
	return "Shows changes, failures and alerts, and the figures that changed clearly around them. Times are in your time zone.\n\n" +
		"Examples:\n\n    warrenctl history shop --at 03:00\n    warrenctl history m2 --since yesterday\n    warrenctl history --user ann --since 30d"
}

// maxHistory limits the entries that one command holds in memory.
const maxHistory = 100_000

// Run runs the command.
func (c *History) Run(ctx context.Context, s *command.Session) error {
	of, err := c.selection(s.Now())
	if err != nil {
		return err
	}
	req := &warrenv1.ListHistoryRequest{Of: of, User: c.User, All: c.All || c.Output != "text"}
	var entries []*warrenv1.HistoryEntry
	for more := true; more && len(entries) < maxHistory; more = req.GetPageToken() != "" {
		res, err := s.History.ListHistory(ctx, req)
		if err != nil {
			return err
		}
		if res.GetWarning() != "" && req.GetPageToken() == "" {
			s.Warn(res.GetWarning())
		}
		entries, req.PageToken = append(entries, res.GetEntries()...), res.GetNextPageToken()
	}
	if req.GetPageToken() != "" {
		s.Warn("only the newest 100,000 entries are shown: add --until for earlier ones")
	}
	slices.Reverse(entries)
	if c.Output != "text" {
		list := &output.Table{}
		for _, e := range entries {
			list.Rows = append(list.Rows, output.Row{Object: e})
		}
		return output.ListFlags{Output: c.Output}.List(s.Out, list)
	}
	if len(entries) == 0 {
		s.Err.Printf("No changes or failures in this period. --since 30d looks further back.")
	}
	_, err = io.WriteString(s.Out, view.History(s.Out, entries, c.Diff, s.Now().Location()))
	return err
}

func (c *History) selection(now time.Time) (*warrenv1.HistorySelection, error) {
	of := &warrenv1.HistorySelection{Name: c.Name}
	for _, flag := range []struct{ name, text string }{{"--at", c.At}, {"--since", c.Since}, {"--until", c.Until}} {
		if flag.text == "" {
			continue
		}
		first, last, err := times.ParsePast(flag.text, now)
		switch {
		case err != nil:
			return nil, failure.Usagef("%s %q: %w", flag.name, flag.text, err)
		case flag.name == "--at":
			of.Since, of.Until = timestamppb.New(first.Add(-time.Hour/2)), timestamppb.New(last.Add(time.Hour/2))
		case flag.name == "--since":
			of.Since = timestamppb.New(first)
		default:
			of.Until = timestamppb.New(last)
		}
	}
	return of, nil
}
