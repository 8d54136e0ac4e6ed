package lookcmd

import (
	"context"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/ctl/client/failure"
	"github.com/cuemby/warren/internal/ctl/command"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/ctl/output/view"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// past prints the usage since a time.
func (c *Top) past(ctx context.Context, s *command.Session) error {
	since, _, err := times.ParsePast(c.Since, s.Now())
	if err != nil {
		return failure.Usagef("--since %q: %w", c.Since, err)
	}
	services := strings.HasPrefix(c.What, "task") || c.Service != ""
	nodes := c.onlyNodes() || len(c.Node) > 0
	if services && nodes {
		return failure.Usagef("the history has the usage of whole nodes and of whole services: with --since, select only one of both")
	}
	object, names := warrenv1.EventObject_EVENT_OBJECT_UNSPECIFIED, []string{c.Service}
	if services {
		object = warrenv1.EventObject_EVENT_OBJECT_SERVICE
	} else if nodes {
		object = warrenv1.EventObject_EVENT_OBJECT_NODE
	}
	if len(c.Node) > 0 {
		names = c.Node
	}
	var all []*warrenv1.FigureSeries
	for _, name := range names {
		of := &warrenv1.HistorySelection{Object: object, Name: name, Since: timestamppb.New(since)}
		res, err := s.History.GetFigures(ctx, &warrenv1.GetFiguresRequest{Of: of, Points: 1})
		if err != nil {
			return err
		}
		if res.GetWarning() != "" {
			s.Warn(res.GetWarning())
		}
		all = append(all, res.GetSeries()...)
	}
	if len(all) == 0 {
		s.Err.Printf("No figures for this period. Nodes report them after each full minute.")
	}
	return output.ListFlags{Output: c.Output}.List(s.Out, view.PastUsage(all, c.Sort))
}
