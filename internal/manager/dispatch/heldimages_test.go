package dispatch

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	statev1 "github.com/cuemby/warren/proto/warren/state/v1"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// hold reports images of the agent's node.
func (a *agent) hold(full bool, deleted []string, digests ...string) {
	a.t.Helper()
	report := &warrenv1.HeldImages{Full: full, Deleted: deleted}
	for _, digest := range digests {
		report.Images = append(report.Images, &warrenv1.HeldImage{Digest: digest})
	}
	a.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_HeldImages{HeldImages: report}})
}

// held returns the images of all nodes, as NODE/DIGEST.
func (r *fixture) held() string {
	synctest.Wait()
	var all []string
	for node, image := range r.d.HeldImages() {
		all = append(all, node+"/"+image.GetDigest())
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestHeldImagesOfNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newFixture(t)
		expect := func(step, want string) {
			t.Helper()
			if got := r.held(); got != want {
				t.Errorf("%s: got %q, want %q", step, got, want)
			}
		}
		sharing := func(h *warrenv1.Hello) {
			h.Facts.Features = append(h.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_IMAGES)
		}
		n1, n2 := r.dial("n1", sharing), r.dial("n2", sharing)
		for _, a := range []*agent{n1, n2} {
			if !a.welcome().GetHeldImages() {
				t.Error("the manager does not accept reports about images")
			}
			a.assignments()
		}
		n1.hold(true, nil, "a", "b")
		n2.hold(true, nil, "b")
		expect("first reports", "n1/a n1/b n2/b")
		n1.hold(false, []string{"a"}, "c")
		expect("changes", "n1/b n1/c n2/b")

		n1.goodbye()
		expect("a node is away", "n1/b n1/c n2/b")
		n1 = r.dial("n1", sharing)
		expect("a node has returned and has not reported yet", "n1/b n1/c n2/b")
		n1.welcome()
		n1.hold(true, nil, "d")
		expect("a complete report", "n1/d n2/b")

		n2.goodbye()
		r.dial("n2").welcome()
		expect("an agent that does not report images has replaced another one", "n1/d")
	})
}

// A plan from before the node's report would let it delete the only copy of an image.
func TestLateNodeGetsPlanThatKnowsItsImages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1 := statetest.Node("n1", func(n *warrenv1.Node) {
			n.Facts.Features = append(n.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_IMAGES)
		})
		r := newFixture(t, n1, &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:1"}, Digest: "sha256:a"})
		a := r.dial("n1", func(h *warrenv1.Hello) { h.Facts = n1.GetFacts() })
		a.welcome()
		a.assignments()
		for range 2 * reportTime / time.Second {
			time.Sleep(time.Second)
			a.heartbeat()
			a.next()
		}
		a.hold(true, nil, "sha256:a")
		if images := a.next().GetKeepImages().GetImages(); len(images) != 1 {
			t.Errorf("n1 must keep %v", images)
		}
	})
}

func TestNodesAreToldWhichImagesToKeep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shares := func(n *warrenv1.Node) {
			n.Facts.Features = append(n.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_IMAGES)
		}
		service := statetest.Replicated("web", 1, func(s *warrenv1.Service) { s.Revision = 1 })
		revision := statetest.Revision(service)
		revision.Task.Container.Image, revision.ImageDigest = "app:1", "sha256:a"
		n1, n2 := statetest.Node("n1", shares), statetest.Node("n2", shares)
		r := newFixture(t, service, revision, n1, n2)
		sharing := func(n *warrenv1.Node) func(*warrenv1.Hello) {
			return func(h *warrenv1.Hello) { h.Facts = n.GetFacts() }
		}
		a, b := r.dial("n1", sharing(n1)), r.dial("n2", sharing(n2))
		old := r.join("n3") // its agent reports no images
		for _, agent := range []*agent{a, b} {
			agent.welcome()
			agent.assignments()
		}
		a.hold(true, nil, "sha256:a")
		b.hold(true, nil)
		for _, agent := range []*agent{a, b} {
			agent.expectNothing() // other nodes may not have reported yet
		}
		lists := map[string][]*warrenv1.KeepImage{}
		for range 2 * reportTime / time.Second {
			time.Sleep(time.Second)
			for _, agent := range []*agent{a, b, old} {
				agent.heartbeat()
				for m := agent.next(); m.GetHeartbeat() == nil; m = agent.next() {
					lists[agent.node] = m.GetKeepImages().GetImages()
				}
			}
		}
		for _, node := range []string{"n1", "n2"} {
			if images := lists[node]; len(images) != 1 || images[0].GetImage() != "app:1@sha256:a" {
				t.Errorf("%s must keep %v", node, images)
			}
		}
		if !r.d.keeps("n2", "sha256:a") || r.d.keeps("n3", "sha256:a") {
			t.Error("the manager does not know which node keeps the image")
		}
		if _, told := lists["n3"]; told {
			t.Error("the manager has sent a list to an older agent")
		}

		// The agent of n2 connects again, and learns the same.
		b.hold(false, nil, "sha256:a")
		b.goodbye()
		b = r.dial("n2", sharing(n2))
		b.welcome()
		b.assignments()
		b.hold(true, nil)
		if images := b.next().GetKeepImages().GetImages(); len(images) != 1 {
			t.Errorf("after a new session, n2 must keep %v", images)
		}
		b.expectNothing()

		// The other node cannot get the image.
		now := time.Now().Add(time.Hour)
		b.send(&warrenv1.AttendRequest{Message: &warrenv1.AttendRequest_HeldImages{HeldImages: &warrenv1.HeldImages{
			Missing: []*warrenv1.MissingImage{{Digest: "sha256:a", Reason: &warrenv1.Reason{Text: "no room"}}},
		}}})
		causes := r.d.ImageCauses(r.store.Snapshot(), r.store.Snapshot().Service("web"), now)
		if len(causes) != 0 {
			t.Errorf("n3 may have the image, but got %v", causes)
		}
		statetest.Remove(t, r.store, state.Key{Table: statev1.Table_TABLE_NODE, ID: "n3"})
		causes = r.d.ImageCauses(r.store.Snapshot(), r.store.Snapshot().Service("web"), now)
		if len(causes) != 1 || !strings.Contains(causes[0].GetMessage(), "only node n1 has the image app:1") ||
			!strings.Contains(causes[0].GetMessage(), "n2 cannot keep a copy: no room") {
			t.Errorf("got %v", causes)
		}
	})
}
