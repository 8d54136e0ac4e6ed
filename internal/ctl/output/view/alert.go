package view

import (
	"cmp"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Problems returns the table of `alert problems`.
func Problems(all []*warrenv1.Alert, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "OBJECT", Key: "Object"}, {Title: "NAME", Key: "Name"}, {Title: "SINCE", Key: "Since"}, {Title: "PROBLEM", Key: "Problem"},
	}}
	for _, a := range all {
		t.Rows = append(t.Rows, output.Row{
			ID: a.GetKey(), Name: a.GetObjectName(), Object: a,
			Cells: []output.Cell{cell(texts.Enum(a.GetObject())), cell(a.GetObjectName()), cell(Ago(a.GetSince(), now)), cell(a.GetProblem())},
		})
	}
	return t
}

// Alerts returns the table of `alert ls`.
func Alerts(all []*warrenv1.AlertReceiverEntry, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "NAME", Key: "Name"}, {Title: "KIND", Key: "Kind"}, {Title: "PROBLEMS", Key: "Problems"}, {Title: "LAST MESSAGE", Key: "LastMessage"},
		{Title: "WAITING", Key: "Waiting"}, {Title: "ERROR", Key: "Error"},
	}}
	for _, e := range all {
		r, problems := e.GetReceiver(), "all"
		switch {
		case r.GetPaused():
			problems = "none (paused)"
		case r.GetOnlyNamed():
			problems = "only named"
		}
		accepted := e.GetDelivery().GetAcceptedAt()
		if e.GetDelivery().GetError() == "" { // earlier versions do not set accepted_at
			accepted = e.GetDelivery().GetAt()
		}
		t.Rows = append(t.Rows, output.Row{
			ID: r.GetName(), Name: r.GetName(), Object: e,
			Cells: []output.Cell{
				cell(r.GetName()), cell(texts.Enum(r.GetKind())), cell(problems), cell(cmp.Or(Ago(accepted, now), "never")),
				number(e.GetWaiting()), cell(e.GetDelivery().GetError()),
			},
		})
	}
	return t
}
