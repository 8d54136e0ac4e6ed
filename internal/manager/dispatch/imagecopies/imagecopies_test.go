package imagecopies

import (
	"fmt"
	"iter"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func node(id string, edits ...func(*warrenv1.Node)) *warrenv1.Node {
	return statetest.Node(id, append([]func(*warrenv1.Node){func(n *warrenv1.Node) {
		n.Facts.Os, n.Facts.Arch = "linux", "amd64"
		n.Facts.Features = append(n.Facts.Features, warrenv1.AgentFeature_AGENT_FEATURE_IMAGES)
	}}, edits...)...)
}

func nodes(n int) (objects []state.Object) {
	for i := range n {
		objects = append(objects, node(fmt.Sprint("n", i+1)))
	}
	return objects
}

// service returns a service with one revision for each image. The last one is current.
func service(name string, images ...string) []state.Object {
	s := statetest.Replicated(name, 1, func(s *warrenv1.Service) {
		s.Revision, s.LastRevision, s.PreviousRevision = uint64(len(images)), uint64(len(images)), uint64(len(images)-1)
	})
	objects := []state.Object{s}
	for i, image := range images {
		r := proto.CloneOf(statetest.Revision(s))
		r.Meta.Id, r.Number = state.RevisionID(s.GetMeta().GetId(), uint64(i+1)), uint64(i+1)
		r.Task.Container.Image, r.ImageDigest = "docker.io/library/"+image+":1", "sha256:"+image
		objects = append(objects, r)
	}
	return objects
}

type reports struct {
	held    map[string]string // images by node
	missing map[string]string
}

func (r reports) read() *Reports {
	return NewReports(each(r.held, func(image string) *warrenv1.HeldImage {
		return &warrenv1.HeldImage{Digest: "sha256:" + image, SizeBytes: 7, Platforms: []string{"linux/amd64"}}
	}), each(r.missing, func(image string) *warrenv1.MissingImage {
		return &warrenv1.MissingImage{Digest: "sha256:" + image, Reason: &warrenv1.Reason{Code: warrenv1.ReasonCode_REASON_CODE_DISK_FULL}}
	}))
}

func each[T any](lists map[string]string, element func(string) T) iter.Seq2[string, T] {
	return func(yield func(string, T) bool) {
		for node, list := range lists {
			for image := range strings.FieldsSeq(list) {
				if !yield(node, element(image)) {
					return
				}
			}
		}
	}
}

// keepers returns the nodes that keep an image.
func keepers(s state.Snapshot, r reports, image string) string {
	var found []string
	for id, list := range Plan(s, OfServices(s), r.read()) {
		if slices.ContainsFunc(list, func(i *warrenv1.KeepImage) bool { return i.GetImage() == "docker.io/library/"+image+":1@sha256:"+image }) {
			found = append(found, id)
		}
	}
	slices.Sort(found)
	return strings.Join(found, " ")
}

func TestSecondCopyOfEachImage(t *testing.T) {
	drained := func(n *warrenv1.Node) { n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN }
	down := func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN }
	away := func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DISCONNECTED }
	older := func(n *warrenv1.Node) { n.Facts.Features = nil }
	arm := func(n *warrenv1.Node) { n.Facts.Arch = "arm64" }
	for _, test := range []struct {
		name    string
		objects []state.Object
		reports reports
		want    string // nodes that keep the image "app"
	}{
		{"one node", append(service("web", "app"), node("n1")), reports{}, "n1"},
		{"holders first", append(service("web", "app"), nodes(9)...), reports{held: map[string]string{"n7": "app", "n3": "app other"}}, "n3 n7"},
		{"previous revision", append(service("web", "app", "new"), nodes(9)...), reports{held: map[string]string{"n7": "app", "n3": "app"}}, "n3 n7"},
		{"older revision", append(service("web", "app", "b", "c"), nodes(9)...), reports{held: map[string]string{"n7": "app", "n3": "app"}}, ""},
		{"node with a task", append(append(service("web", "app"), statetest.Task("t", "web", 1, "n5"), statetest.Task("u", "web", 2, "n6")), nodes(9)...), reports{}, "n5 n6"},
		{"nodes that do not count", append(service("web", "app"), node("n1", drained), node("n2", down), node("n3", older), node("n4"), node("n5")),
			reports{held: map[string]string{"n1": "app", "n2": "app", "n3": "app", "n4": "app"}}, "n4 n5"},
		{"all nodes are drained", append(service("web", "app"), node("n1", drained), node("n2", drained)), reports{held: map[string]string{"n2": "app"}}, "n2"},
		{"drained node has the only copy", append(service("web", "app"), node("n1", drained), node("n2")), reports{held: map[string]string{"n1": "app"}}, "n1 n2"},
		{"node that will return", append(service("web", "app"), node("n1", away), node("n2"), node("n3")), reports{held: map[string]string{"n1": "app", "n3": "app"}}, "n1 n3"},
		{"node without room", append(service("web", "app"), node("n1"), node("n2"), node("n3")), reports{held: map[string]string{"n1": "app"}, missing: map[string]string{"n2": "app"}}, "n1 n3"},
		{"each platform", append(service("web", "app"), node("n1"), node("n2"), node("n3", arm), node("n4", arm)), reports{held: map[string]string{"n1": "app", "n2": "app"}}, "n1 n2 n3 n4"},
	} {
		s := statetest.New(t, append([]state.Object{statetest.Cluster()}, test.objects...)...).Snapshot()
		if got := keepers(s, test.reports, "app"); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

// A service may run only on some nodes, so its copies must be there.
func TestCopiesWhereServiceMayRun(t *testing.T) {
	objects := append(service("web", "app"), service("db", "app")...)
	objects[0].(*warrenv1.Service).Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.labels.zone==a"}}
	objects[2].(*warrenv1.Service).Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.labels.zone==b"}}
	zones := map[string]string{"n1": "a", "n2": "a", "n3": "b", "n4": "b", "n5": "c"}
	for _, id := range slices.Sorted(maps.Keys(zones)) {
		objects = append(objects, node(id, func(n *warrenv1.Node) { n.Spec.Labels = map[string]string{"zone": zones[id]} }))
	}
	s := statetest.New(t, append([]state.Object{statetest.Cluster()}, objects...)...).Snapshot()
	if got := keepers(s, reports{held: map[string]string{"n5": "app", "n1": "app"}}, "app"); got != "n1 n2 n3 n4" {
		t.Errorf("got %s", got)
	}
}

// No registry has a pushed image, so each copy has all blobs, and no service need use the image.
func TestCopiesOfPushedImage(t *testing.T) {
	pushed := &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:4"}, Digest: "sha256:shop", Platforms: []string{"linux/amd64", "linux/arm64/v8"}}
	signature := &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:sha256-shop.sig"}, Digest: "sha256:signature"}
	arm := func(n *warrenv1.Node) { n.Facts.Arch = "arm64" }
	s := statetest.New(t, statetest.Cluster(), pushed, signature, node("n1"), node("n2", arm), node("n3")).Snapshot()
	r := NewReports(func(yield func(string, *warrenv1.HeldImage) bool) {
		_ = yield("n1", &warrenv1.HeldImage{Digest: "sha256:shop", Platforms: []string{"linux/amd64"}}) &&
			yield("n2", &warrenv1.HeldImage{Digest: "sha256:shop", Whole: true}) &&
			yield("n3", &warrenv1.HeldImage{Digest: "sha256:signature", Whole: true})
	}, func(func(string, *warrenv1.MissingImage) bool) {})
	kept := map[string][]string{}
	for node, list := range Plan(s, Pushed(s), r) {
		for _, image := range list {
			if kept[image.GetImage()] = append(kept[image.GetImage()], node); !image.GetWhole() && node != "n1" {
				t.Errorf("%s keeps only a part of %s", node, image.GetImage())
			}
		}
	}
	for image, holder := range map[string]string{"docker.io/library/shop:4@sha256:shop": "n2", "docker.io/library/shop:sha256-shop.sig@sha256:signature": "n3"} {
		if len(kept[image]) < copies || !slices.Contains(kept[image], holder) {
			t.Errorf("%s is on %v, want %s and another node", image, kept[image], holder)
		}
	}
}

func TestSecondCopyOfPushedImage(t *testing.T) {
	pushed := &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:4"}, Digest: "sha256:shop"}
	s := statetest.New(t, append(nodes(5), statetest.Cluster(), pushed)...).Snapshot()
	for _, test := range []struct {
		name        string
		whole, part []string // nodes with all blobs, and with those for their own platform
		missing     map[string]string
		want        string
	}{
		{"nodes have no room for the rest", []string{"n1"}, []string{"n2"}, map[string]string{"n2": "shop", "n3": "shop", "n4": "shop"}, "n1 n2 n5"},
		{"two copies", []string{"n2", "n4"}, []string{"n1"}, nil, "n2 n4"},
		{"only a part is left", nil, []string{"n3"}, nil, "n3"},
		// The node that has received the image reports it a moment after the push. No node could get it before.
		{"not reported yet", nil, nil, nil, ""},
	} {
		r := NewReports(func(yield func(string, *warrenv1.HeldImage) bool) {
			for _, node := range slices.Concat(test.whole, test.part) {
				if !yield(node, &warrenv1.HeldImage{Digest: "sha256:shop", Platforms: []string{"linux/amd64"}, Whole: slices.Contains(test.whole, node)}) {
					return
				}
			}
		}, each(test.missing, func(image string) *warrenv1.MissingImage {
			return &warrenv1.MissingImage{Digest: "sha256:" + image, Reason: &warrenv1.Reason{}}
		}))
		if got := strings.Join(slices.Sorted(maps.Keys(Plan(s, Pushed(s), r))), " "); got != test.want {
			t.Errorf("%s: got %q, want %q", test.name, got, test.want)
		}
	}
}

func TestLastCopiesOfPushedImage(t *testing.T) {
	edits := map[rune]func(*warrenv1.Node){
		'a': func(*warrenv1.Node) {},
		'd': func(n *warrenv1.Node) { n.Spec.Availability = warrenv1.NodeAvailability_NODE_AVAILABILITY_DRAIN },
		'x': func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DOWN },
		'-': func(n *warrenv1.Node) { n.Status.State = warrenv1.NodeState_NODE_STATE_DISCONNECTED },
	}
	// The name means another image now, but a service or a schedule has the digest of the earlier one.
	replaced := &warrenv1.Image{Meta: &warrenv1.Meta{Id: "docker.io/library/shop:1"}, Digest: "sha256:new"}
	sum := digest.FromString("shop").String()
	web := service("web", "shop")
	web[1].(*warrenv1.Revision).ImageDigest = sum
	job := &warrenv1.ServiceSpec{Task: &warrenv1.TaskSpec{Container: &warrenv1.ContainerSpec{Image: "shop:1@" + sum}}}
	schedule := &warrenv1.Schedule{Meta: &warrenv1.Meta{Id: "s"}, Spec: &warrenv1.ScheduleSpec{Name: "s", Action: &warrenv1.ScheduleSpec_Job{Job: job}}}
	for kind, objects := range map[string][]state.Object{
		"pushed":   {&warrenv1.Image{Meta: replaced.GetMeta(), Digest: sum}},
		"service":  append(web, replaced),
		"schedule": {replaced, schedule},
	} {
		for _, test := range []struct {
			nodes   string // n1, n2 and so on: active, drained, down (x) or disconnected (-)
			holders string
			want    string // a regular expression
		}{
			{"d", "n1", "n1"},
			{"ddd", "n1 n3", "n1 n3"},
			{"ddd", "n1 n2 n3", "n. n."},
			{"da", "n1 n2", "n1 n2"},
			{"daa", "n1", "n1 n2 n3"},
			{"daa", "n1 n2", "n1 n2 n3"},
			{"daa", "n1 n2 n3", "n2 n3"},
			{"da-", "n1 n2 n3", "n1 n2 n3"},
			{"xa", "n1 n2", "n1 n2"},
			{"xaa", "n1 n2 n3", "n2 n3"},
		} {
			all, held := append(slices.Clone(objects), statetest.Cluster()), map[string]string{}
			for i, letter := range test.nodes {
				all = append(all, node(fmt.Sprint("n", i+1), edits[letter]))
			}
			for id := range strings.FieldsSeq(test.holders) {
				held[id] = sum
			}
			r := NewReports(each(held, func(digest string) *warrenv1.HeldImage { return &warrenv1.HeldImage{Digest: digest, Whole: true} }),
				func(func(string, *warrenv1.MissingImage) bool) {})
			s := statetest.New(t, all...).Snapshot()
			got := strings.Join(slices.Sorted(maps.Keys(Plan(s, slices.Concat(Pushed(s), OfServices(s), OfSchedules(s)), r))), " ")
			if !regexp.MustCompile("^" + test.want + "$").MatchString(got) {
				t.Errorf("%s, %+v: got %q", kind, test, got)
			}
		}
	}
}

// Another node changes only the copies that it gets itself.
func TestCopiesStayWhenNodeIsAdded(t *testing.T) {
	const images = 100
	var objects []state.Object
	for i := range images {
		objects = append(objects, service(fmt.Sprint("s", i), fmt.Sprint("app", i))...)
	}
	plan := func(n int) map[string]int {
		s := statetest.New(t, append(append([]state.Object{statetest.Cluster()}, objects...), nodes(n)...)...).Snapshot()
		copies := map[string]int{}
		for id, list := range Plan(s, OfServices(s), reports{}.read()) {
			for _, image := range list {
				copies[id+" "+image.GetImage()]++
			}
		}
		return copies
	}
	before, after := plan(10), plan(11)
	if len(before) != 2*images || len(after) != 2*images {
		t.Errorf("%d copies before, %d after", len(before), len(after))
	}
	for c := range after {
		if before[c] == 0 && !strings.HasPrefix(c, "n11 ") {
			t.Errorf("%s is new", c)
		}
	}
}

func TestImageThatExistsOnce(t *testing.T) {
	objects := append(service("web", "app"), nodes(3)...)
	older := node("n9", func(n *warrenv1.Node) { n.Facts.Features = nil })
	for _, test := range []struct {
		name    string
		more    []state.Object
		reports reports
		want    Single
	}{
		{"once", nil, reports{held: map[string]string{"n1": "app"}}, Single{Node: "n1"}},
		{"once, with a reason", nil, reports{held: map[string]string{"n1": "app"}, missing: map[string]string{"n3": "app"}}, Single{Node: "n1", Other: "n3"}},
		{"twice", nil, reports{held: map[string]string{"n1": "app", "n2": "app"}}, Single{}},
		{"nowhere", nil, reports{}, Single{}},
		{"a node does not report", []state.Object{older}, reports{held: map[string]string{"n1": "app"}}, Single{}},
	} {
		s := statetest.New(t, slices.Concat([]state.Object{statetest.Cluster()}, objects, test.more)...).Snapshot()
		got, once := ExistsOnce(s, s.ServiceByName("web"), test.reports.read())
		if once != (test.want.Node != "") || once && (got.Node != test.want.Node || got.Other != test.want.Other) {
			t.Errorf("%s: got %+v, %t", test.name, got, once)
		}
	}
}
