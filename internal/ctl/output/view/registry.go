package view

import (
	"cmp"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Logins returns the table of `registry ls`.
func Logins(entries []*warrenv1.SecretEntry, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "REGISTRY", Key: "Registry"}, {Title: "USER", Key: "User"}, {Title: "CHANGED", Key: "Changed"}, {Title: "BY", Key: "By"},
	}}
	for _, e := range entries {
		spec, current := e.GetSecret().GetSpec(), specs.CurrentVersion(e.GetSecret())
		t.Rows = append(t.Rows, output.Row{
			ID: spec.GetName(), Name: spec.GetName(), Object: e,
			Cells: []output.Cell{
				cell(spec.GetName()), cell(cmp.Or(spec.GetLabels()[specs.LoginUsername], "(identity token)")),
				cell(Ago(current.GetCreatedAt(), now)), cell(current.GetBy()),
			},
		})
	}
	return t
}
