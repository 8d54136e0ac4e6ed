package view_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/ctl/output/view"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func stored(name string, services []string, copies ...*warrenv1.VolumeCopyEntry) *warrenv1.VolumeEntry {
	return &warrenv1.VolumeEntry{Volume: &warrenv1.Volume{Spec: &warrenv1.VolumeSpec{Name: name}}, Services: services, Copies: copies}
}

func on(node string, bytes int64, slots ...string) *warrenv1.VolumeCopyEntry {
	c := &warrenv1.VolumeCopyEntry{Copy: &warrenv1.VolumeCopy{NodeId: "id-of-" + node, Slots: slots}, Hostname: node}
	if bytes >= 0 {
		c.SizeBytes = &bytes
	}
	return c
}

func TestListTasksWithDataOnNode(t *testing.T) {
	deleting := on("n1", 0, "db.3")
	deleting.Copy.Deleting = true
	volumes := []*warrenv1.VolumeEntry{
		stored("web", []string{"web"}, on("n2", 0, "web.1"), on("n1", 0, "web.2", "removed.1", "web.n1")),
		stored("db", []string{"db"}, on("n1", 0, "db.1"), deleting),
	}
	want := []string{"db.1 (volume db)", "web.2 (volume web)"}
	for _, node := range []string{"n1", "id-of-n1"} {
		if got := view.DataOn(node, volumes); !slices.Equal(got, want) {
			t.Errorf("%s: %q, want %q", node, got, want)
		}
	}
}

func TestVolumeSizeShowsThatNodesDidNotAnswer(t *testing.T) {
	counting := on("n1", 1024)
	counting.Counting = true
	for want, e := range map[string]*warrenv1.VolumeEntry{
		"a 3KiB":  stored("a", nil, on("n1", 1024), on("n2", 2048)),
		"b 1KiB+": stored("b", nil, on("n1", 1024), on("n2", -1)),
		"c 1KiB+": stored("c", nil, counting),
		"d ":      stored("d", nil, on("n1", -1)),
		"e ":      stored("e", nil),
		"f 0B":    stored("f", nil, on("n1", 0)),
	} {
		cells := view.Volumes([]*warrenv1.VolumeEntry{e}, time.Now()).Rows[0].Cells
		if got := cells[0].Text + " " + cells[2].Text; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := view.PrunedVolumes([]*warrenv1.VolumeEntry{stored("b", nil, on("n1", 1024), on("n2", -1))}, view.Deleted); !strings.Contains(got, "at least 1KiB") {
		t.Errorf("pruned: %s", got)
	}
}
