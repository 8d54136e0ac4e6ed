package history

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/history/historydb"
	"github.com/cuemby/warren/internal/model/figures"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const defaultPoints = 360

// GetFigures implements warrenv1connect.HistoryServiceHandler.
func (h *History) GetFigures(ctx context.Context, req *warrenv1.GetFiguresRequest) (*warrenv1.GetFiguresResponse, error) {
	s, err := h.newSelection(ctx, req.GetOf())
	if err != nil {
		return nil, err
	}
	c, err := h.DB.Figures(historydb.Query{Since: s.since, Until: s.until, Points: int(cmp.Or(req.GetPoints(), defaultPoints)), Wants: s.hasSeries})
	if err != nil {
		return nil, unreadable(err)
	}
	res := &warrenv1.GetFiguresResponse{Since: timestamppb.New(c.Since), Step: durationpb.New(c.Step), Warning: h.DB.Problem()}
	if len(c.Series) == 0 {
		return res, s.checkName()
	}
	for series, points := range c.Series {
		m := &warrenv1.FigureSeries{Object: series.Object, Name: series.Name}
		for i := range points {
			if points[i][figures.Reports] > 0 {
				m.Points = append(m.Points, points[i].Message(c.At(i)))
			}
		}
		res.Series = append(res.Series, m)
	}
	slices.SortFunc(res.GetSeries(), func(a, b *warrenv1.FigureSeries) int {
		return cmp.Or(cmp.Compare(a.GetObject(), b.GetObject()), cmp.Compare(a.GetName(), b.GetName()))
	})
	return res, nil
}
