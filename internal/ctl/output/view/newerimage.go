package view

import (
	"slices"
	"strings"
	"time"

	"github.com/cuemby/warren/internal/ctl/input/specflags"
	"github.com/cuemby/warren/internal/ctl/output"
	"github.com/cuemby/warren/internal/model/imagetag"
	"github.com/cuemby/warren/internal/model/reason"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// NewerImages returns the table of `image outdated`, with one line for each newer image of a
// service.
func NewerImages(services []*warrenv1.ServiceImage, now time.Time) *output.Table {
	t := &output.Table{Columns: []output.Column{
		{Title: "SERVICE", Key: "Service"}, {Title: "IMAGE", Key: "Image"}, {Title: "NEWER", Key: "Newer"}, {Title: "BUILT", Key: "Built"},
		{Title: "AUTO-UPDATE", Key: "AutoUpdate", Elastic: true},
		{Title: "CHECKED", Key: "Checked", Wide: true}, {Title: "DIGEST", Key: "Digest", Wide: true},
	}}
	for _, s := range services {
		for _, newer := range s.GetNewer() {
			name, digest, _ := strings.Cut(newer.GetImage(), "@")
			if sameTag(name, s.GetImage()) {
				name += " (new build)"
			}
			t.Rows = append(t.Rows, output.Row{
				ID: newer.GetImage(), Name: s.GetService(), Object: s,
				Cells: []output.Cell{
					cell(s.GetService()), cell(s.GetImage()), cell(name), cell(date(newer)), autoUpdate(s, newer),
					cell(Ago(s.GetCheckedAt(), now)), cell(digest),
				},
			})
		}
	}
	return t
}

// ImageNotes returns what a user should know about the check of a service's image, apart from the
// newer images.
func ImageNotes(s *warrenv1.ServiceImage, now time.Time) (notes []string) {
	switch {
	case s.GetProblem() != "" && s.GetCheckedAt() != nil && !s.GetPartial():
		notes = append(notes, s.GetProblem()+"; it last answered "+Ago(s.GetCheckedAt(), now))
	case s.GetProblem() != "":
		notes = append(notes, s.GetProblem())
	}
	for _, old := range s.GetSkipped() {
		notes = append(notes, imagetag.Of(old.GetImage())+" is skipped, because it was built long before the running image, on "+date(old))
	}
	for _, tag := range s.GetOtherTags() {
		notes = append(notes, "there is also the tag "+tag+", which automatic updates never install")
	}
	// The table shows failed images, and the problem shows why a check has failed.
	if o := s.GetObstacle(); o != nil && len(s.GetNewer()) > 0 &&
		o.GetCode() > warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAG_NOT_COMPARABLE &&
		o.GetCode() != warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_IMAGE_FAILED {
		problem, _ := reason.UpdateObstacle(o, s.GetService())
		notes = append(notes, problem)
	}
	return notes
}

// CheckedImages returns a table with one line for each service, for programs.
func CheckedImages(services []*warrenv1.ServiceImage) *output.Table {
	t := &output.Table{}
	for _, s := range services {
		t.Rows = append(t.Rows, output.Row{ID: s.GetImage(), Name: s.GetService(), Object: s})
	}
	return t
}

// sameTag reports whether two images have the same tag. One of the names may be shorter.
func sameTag(a, b string) bool {
	return a[strings.LastIndexByte(a, ':')+1:] == b[strings.LastIndexByte(b, ':')+1:]
}

func date(newer *warrenv1.NewerImage) string {
	if newer.GetBuiltAt() == nil {
		return ""
	}
	return newer.GetBuiltAt().AsTime().Format(time.DateOnly)
}

// autoUpdate describes whether a newer image is installed automatically.
func autoUpdate(s *warrenv1.ServiceImage, newer *warrenv1.NewerImage) output.Cell {
	if at := slices.IndexFunc(s.GetFailed(), func(f *warrenv1.FailedImage) bool { return f.GetImage() == newer.GetImage() }); at >= 0 {
		return output.Cell{Text: "failed: " + output.OneLine(s.GetFailed()[at].GetMessage()), Colour: output.Bad}
	}
	text := specflags.AutoUpdate(s.GetAutoUpdate())
	if window := s.GetAutoUpdate().GetWindow(); window != "" {
		text += ", " + window
	}
	if age := s.GetAutoUpdate().GetMinAge().AsDuration(); age > 0 {
		text += ", after " + times.FormatDuration(age)
	}
	return cell(text)
}
