package view

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Secrets returns the table of `secret ls` and `config ls`.
func Secrets(entries []*warrenv1.SecretEntry, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "NAME", Key: "Name"}, {Title: "VERSION", Key: "Version"}, {Title: "SIZE", Key: "Size"},
		{Title: "SERVICES", Key: "Services"}, {Title: "UPDATED", Key: "Updated"}, {Title: "LABELS", Key: "Labels", Wide: true},
	}}
	for _, e := range entries {
		secret := e.GetSecret()
		current := specs.CurrentVersion(secret)
		t.Rows = append(t.Rows, output.Row{
			ID: secret.GetSpec().GetName(), Name: secret.GetSpec().GetName(), Object: e,
			Cells: []output.Cell{
				cell(secret.GetSpec().GetName()), number(current.GetNumber()), cell(Memory(int64(current.GetSizeBytes()))),
				number(e.GetServiceCount()), cell(Ago(current.GetCreatedAt(), now)),
				cell(strings.Join(sortedPairs(secret.GetSpec().GetLabels()), ",")),
			},
		})
	}
	return t
}

// Secret describes a secret or a config in full, without its value.
func Secret(e *warrenv1.SecretEntry, now time.Time) string {
	secret := e.GetSecret()
	p := &page{}
	p.say("Name", secret.GetSpec().GetName())
	p.say("Created", when(secret.GetMeta().GetCreatedAt(), now))
	p.pairs("Labels", secret.GetSpec().GetLabels())
	if secret.GetSpec().GetTemplate() {
		p.say("Template", "yes")
	}
	if secret.GetSpec().GetForBackups() {
		p.say("For", "the managers only: services cannot use it")
	}
	p.say("Services", cmp.Or(strings.Join(e.GetServices(), ", "), "none"))
	for _, v := range secret.GetVersions() {
		text := Memory(int64(v.GetSizeBytes())) + ", " + when(v.GetCreatedAt(), now)
		if v.GetBy() != "" {
			text += ", by " + v.GetBy()
		}
		p.say(fmt.Sprintf("Version %d", v.GetNumber()), text)
	}
	return p.String()
}
