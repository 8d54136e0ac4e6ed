package view

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"

	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/texts"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ImageName returns the name of a pushed image as users write it, such as shop:4.
func ImageName(i *warrenv1.Image) string {
	named, err := reference.ParseNormalizedNamed(i.GetMeta().GetId())
	if err != nil {
		return i.GetMeta().GetId()
	}
	return reference.FamiliarString(named)
}

// Images returns the table of `image ls`.
func Images(entries []*warrenv1.ImageEntry, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "NAME", Key: "Name", Elastic: true}, {Title: "SIZE", Key: "Size"}, {Title: "PLATFORMS", Key: "Platforms", Elastic: true},
		{Title: "SERVICES", Key: "Services", Elastic: true}, {Title: "NODES", Key: "Nodes"}, {Title: "PUSHED", Key: "Pushed"},
		{Title: "BY", Key: "By"}, {Title: "DIGEST", Key: "Digest", Wide: true},
	}}
	for _, e := range entries {
		i, users := e.GetImage(), slices.Clone(e.GetServices())
		for _, schedule := range e.GetSchedules() {
			users = append(users, "schedule "+schedule)
		}
		t.Rows = append(t.Rows, output.Row{
			ID: i.GetMeta().GetId(), Name: ImageName(i), Object: e,
			Cells: []output.Cell{
				cell(ImageName(i)), cell(Memory(int64(i.GetSizeBytes()))), cell(strings.Join(i.GetPlatforms(), ", ")),
				cell(strings.Join(users, ", ")), number(uint32(len(e.GetNodes()))), cell(Ago(i.GetPushedAt(), now)),
				cell(i.GetPushedBy()), {Text: i.GetDigest(), Short: texts.ShortDigests(i.GetDigest())},
			},
		})
	}
	return t
}

// PushedImage describes a pushed image in full.
func PushedImage(e *warrenv1.ImageEntry, now time.Time) string {
	i := e.GetImage()
	p := &page{}
	p.say("Name", ImageName(i))
	p.say("Digest", i.GetDigest())
	p.say("Size", Memory(int64(i.GetSizeBytes())))
	p.say("Platforms", cmp.Or(strings.Join(i.GetPlatforms(), ", "), "none: nodes cannot run it"))
	if i.GetPushedAt() != nil { // users of a stack do not get this for the images of all stacks
		p.say("Pushed", when(i.GetPushedAt(), now)+" by "+i.GetPushedBy()+texts.WithPrefix(" as ", pki.RoleName(i.GetPushedAs())))
	}
	p.say("Only for stack", i.GetStack())
	p.say("Services", cmp.Or(strings.Join(e.GetServices(), ", "), "none"))
	p.say("Schedules", strings.Join(e.GetSchedules(), ", "))
	p.say("Nodes", cmp.Or(strings.Join(e.GetNodes(), ", "), "none"))
	return p.String()
}
