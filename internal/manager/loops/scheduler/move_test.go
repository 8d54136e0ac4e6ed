package scheduler

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestTaskWithNewImageStaysOnItsNode(t *testing.T) {
	for name, c := range map[string]struct{ image, web, others, want string }{
		"new image":                    {"web:2", "n1", "n1 n1 n2", "n1 1"},
		"same image":                   {"web:1", "n1", "n1 n1 n2", "n2 1"},
		"other node is much less busy": {"web:2", "n1", "n1 n1 n1 n2", "n2 1"},
		"service is spread unevenly":   {"web:2", "n1 n1", "n2 n2 n2", "n1 1, n2 1"},
	} {
		t.Run(name, func(t *testing.T) {
			release := func(revision uint64, image string) *warrenv1.Service {
				return statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Revision, s.Spec.Task.Container.Image = revision, image })
			}
			web, other := release(1, "web:1"), statetest.Replicated("other", 1)
			objects := []state.Object{
				statetest.Node("n1"), statetest.Node("n2"),
				web, statetest.Revision(web), statetest.Revision(release(2, c.image)), other, statetest.Revision(other),
			}
			for service, nodes := range map[string]string{"web": c.web, "other": c.others} {
				for i, node := range strings.Fields(nodes) {
					objects = append(objects, statetest.Task(fmt.Sprint(service, i), service, uint32(i+1), node))
				}
			}
			h := start(t, objects...)
			h.replaceTasks("web", 2, 1)
			h.wantWhere("web", c.want)
		})
	}
}
