package newerimages

import (
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	minorLevel = warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_MINOR
	day        = 24 * time.Hour
)

func (h *hub) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *hub) ref(image string) name.Reference {
	h.t.Helper()
	ref, err := name.ParseReference(h.host + "/" + image)
	h.must(err)
	return ref
}

// pushIndex pushes an image for each architecture, and returns the digest of their index. Images with the
// same content have the same digest.
func (h *hub) pushIndex(tag string, contents map[string]string) string {
	h.t.Helper()
	var index v1.ImageIndex = empty.Index
	for _, arch := range slices.Sorted(maps.Keys(contents)) {
		image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: arch, Author: contents[arch]})
		h.must(err)
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}}})
	}
	h.must(remote.WriteIndex(h.ref(tag), index))
	digest, err := index.Digest()
	h.must(err)
	return digest.String()
}

// answerIf lets the function `refuse` answer the requests whose path contains a text.
func (h *hub) answerIf(path string, refuse http.HandlerFunc) {
	h.answer(func(w http.ResponseWriter, r *http.Request) {
		if strings.Contains(r.URL.Path, path) {
			refuse(w, r)
		} else {
			h.images.ServeHTTP(w, r)
		}
	})
}

func status(code int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
}

// leader checks services as a leader without memory does.
type leader struct {
	t       *testing.T
	objects []state.Object
}

func newLeader(t *testing.T, objects ...state.Object) leader { return leader{t, objects} }

// check writes the result of a check to the service, and returns it.
func (l leader) check(service *warrenv1.Service) *warrenv1.ImageUpdates {
	l.t.Helper()
	s := statetest.New(l.t, append(slices.Clip(l.objects), service)...).Snapshot()
	of, _ := imageOf(s, service)
	e := examination{state: s, service: service, of: of, level: specs.AutoUpdates(service.GetSpec()), installs: true}
	service.ImageUpdates = NewChecker(anonymous, noCAs).examine(l.t.Context(), e).record(service, of, time.Now())
	return service.GetImageUpdates()
}

func tags(images []*warrenv1.NewerImage) string {
	var all []string
	for _, image := range names(images) {
		image, _, _ = strings.Cut(image, "@")
		all = append(all, image[strings.LastIndexByte(image, ':')+1:])
	}
	return strings.Join(all, " ")
}

func TestVersionBuiltLongBeforeIsSkipped(t *testing.T) {
	h := newHub(t)
	today := time.Now()
	for repository, c := range map[string]struct {
		running, highest time.Time
		want             string
	}{
		"mistyped":        {today.Add(-30 * day), today.Add(-730 * day), "1.3.2"},
		"repaired":        {today, today.Add(-40 * day), "1.8.1259"},
		"highest-1970":    {today, time.Unix(0, 0), "1.8.1259"},
		"highest-undated": {today, time.Time{}, "1.8.1259"},
		"running-1970":    {time.Unix(0, 0), today.Add(-730 * day), "1.8.1259"},
		"running-future":  {today.Add(3650 * day), today, "1.8.1259"},
	} {
		old := h.pushBuilt(c.running, repository+":1.2.2")
		h.pushBuilt(today, repository+":1.3.2")
		h.pushBuilt(c.highest, repository+":1.8.1259")
		service := running(h.host+"/"+repository+":1.2.2@"+old, updating(minorLevel))
		if got := list(t, NewChecker(anonymous, noCAs), service); tags(got.GetNewer()) != c.want || (len(got.GetSkipped()) == 1) != (c.want == "1.3.2") {
			t.Errorf("%s: the list has %v", repository, got)
		}
		if got := newLeader(t).check(service); tags(got.GetNewer()) != c.want {
			t.Errorf("%s: got %v, want %s", repository, got, c.want)
		}
	}
}

func TestVariantsAndUnusualTags(t *testing.T) {
	h := newHub(t)
	for _, c := range []struct{ runs, has, newer, others, problem string }{
		{"3.13.1-debian13-dev", "3.13.1-debian13 3.13.2-debian13-dev", "3.13.2-debian13-dev", "", ""},
		{"v2026-01-30", "v2026-02-02 v2027-01-01", "v2026-02-02", "v2027-01-01", ""},
		{"1.0.0-9", "1.0.0-10", "1.0.0-10", "", ""},
		{"1.27.3-alpine3.20", "1.27.3-alpine3.21", "", "1.27.3-alpine3.21", ""},
		{"sha-3f2a1b9", "sha-4f2a1b9", "", "", "cannot be compared"},
	} {
		service := running(h.host+"/app:"+c.runs+"@"+h.push("app:"+c.runs), updating(minorLevel))
		for tag := range strings.FieldsSeq(c.has) {
			h.push("app:" + tag)
		}
		got := list(t, NewChecker(anonymous, noCAs), service)
		if tags(got.GetNewer()) != c.newer || strings.Join(got.GetOtherTags(), " ") != c.others ||
			!strings.Contains(got.GetProblem(), c.problem) || got.GetPartial() != (c.problem != "") {
			t.Errorf("%s: the list has %v", c.runs, got)
		}
		if record := newLeader(t).check(service); tags(record.GetNewer()) != c.newer || (record.GetCheckObstacle() != nil) != (c.problem != "") {
			t.Errorf("%s: got %v", c.runs, record)
		}
	}
}

func TestChangeOfUnusedPlatformIsNoUpdate(t *testing.T) {
	h := newHub(t)
	image := h.host + "/app:1@" + h.pushIndex("app:1", map[string]string{"amd64": "a", "arm64": "a", "386": "a"})
	h.pushIndex("app:1", map[string]string{"amd64": "a", "arm64": "b", "386": "b", "s390x": "b"})
	amd, arm := statetest.Node("amd"), statetest.Node("arm", func(n *warrenv1.Node) { n.Facts.Arch = "arm64" })
	onAMD := func(s *warrenv1.Service) {
		s.Spec.Placement = &warrenv1.Placement{Constraints: []string{"node.hostname==amd"}}
	}
	service := running(image, updating(tagLevel))
	if got := newLeader(t, amd).check(service); len(got.GetNewer()) > 0 {
		t.Errorf("with only amd64 nodes: %v", got)
	}
	if got := newLeader(t, amd, arm).check(running(image, updating(tagLevel), onAMD)); len(got.GetNewer()) > 0 {
		t.Errorf("with a service that may run only on amd64: %v", got)
	}
	if got := newLeader(t, amd, arm).check(running(image, updating(tagLevel))); len(got.GetNewer()) != 1 {
		t.Errorf("with an arm64 node: %v", got)
	}
	_, digest, _ := strings.Cut(image, "@")
	h.must(remote.Delete(h.ref("app@" + digest)))
	if got := newLeader(t, amd).check(service); len(got.GetNewer()) > 0 {
		t.Errorf("after the registry has deleted the running image: %v", got)
	}
	h.pushIndex("app:1", map[string]string{"amd64": "b", "arm64": "b"})
	if got := newLeader(t, amd).check(service); len(got.GetNewer()) != 1 {
		t.Errorf("after a change of the amd64 image: %v", got)
	}
}

func TestRegistryThatListsNoTags(t *testing.T) {
	h := newHub(t)
	image := h.host + "/app:1.2.3@" + h.push("app:1.2.3")
	h.push("app:1.2.3")
	for _, code := range []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusInternalServerError} {
		h.answerIf("/tags/list", status(code))
		if got := newLeader(t).check(running(image, updating(tagLevel))); len(got.GetNewer()) != 1 || got.GetCheckObstacle() != nil {
			t.Errorf("status %d, level tag: %v", code, got)
		}
		got := newLeader(t).check(running(image, updating(patchLevel)))
		if len(got.GetNewer()) != 1 || got.GetCheckObstacle().GetCode() != warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAGS_NOT_LISTED {
			t.Errorf("status %d, level patch: %v", code, got)
		}
		if got := list(t, NewChecker(anonymous, noCAs), running(image)); len(got.GetNewer()) != 1 || !got.GetPartial() {
			t.Errorf("status %d: the list has %v", code, got)
		}
	}
}

func TestFailedChecksAreRecorded(t *testing.T) {
	h := newHub(t)
	service := running(h.host+"/app:1@"+h.push("app:1"), updating(tagLevel))
	h.push("app:1")
	newLeader(t).check(service)
	for _, c := range []struct {
		status   int
		code     warrenv1.UpdateObstacleCode
		patience time.Duration
		newer    int
	}{
		{http.StatusBadGateway, warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_REGISTRY_FAILED, outageTime, 1},
		{http.StatusForbidden, warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_DENIED, 0, 1},
		{http.StatusNotFound, warrenv1.UpdateObstacleCode_UPDATE_OBSTACLE_CODE_TAG_MISSING, 0, 0},
	} {
		h.answerIf("/manifests/", status(c.status))
		was := service.GetImageUpdates().GetCheckObstacle().GetSince()
		got := newLeader(t).check(service)
		o := got.GetCheckObstacle()
		if o.GetCode() != c.code || o.GetAlertAt().AsTime().Sub(o.GetSince().AsTime()) != c.patience || len(got.GetNewer()) != c.newer ||
			was != nil && !was.AsTime().Equal(o.GetSince().AsTime()) {
			t.Errorf("status %d: %v", c.status, got)
		}
	}
	h.answer(nil)
	if got := newLeader(t).check(service); got.GetCheckObstacle() != nil {
		t.Errorf("the registry works again: %v", got)
	}
}

func TestBrokenRepositoryDelaysNoOther(t *testing.T) {
	h := newHub(t)
	old := h.push("app:1")
	h.push("app:1")
	h.answerIf("/broken/", status(http.StatusInternalServerError))
	c := NewChecker(anonymous, noCAs)
	if broken, other := list(t, c, running(h.host+"/broken:1@"+old)), list(t, c, running(h.host+"/app:1@"+old)); broken.GetProblem() == "" || len(other.GetNewer()) != 1 {
		t.Errorf("got %v and %v", broken, other)
	}

	hangs := make(chan struct{}, 100)
	h.answerIf("/hangs/", func(_ http.ResponseWriter, r *http.Request) {
		hangs <- struct{}{}
		<-r.Context().Done()
	})
	store := statetest.New(t, statetest.Cluster())
	for tag := range strings.SplitSeq("a b c d e f g h i j", " ") { // more than atOnce
		statetest.Put(t, store, running(h.host+"/hangs:"+tag+"@"+old, updating(tagLevel), named(tag)))
	}
	start(t, store)
	<-hangs
	statetest.Put(t, store, running(h.host+"/app:1@"+old, updating(tagLevel)))
	await(t, store, func(s *warrenv1.Service) bool { return len(s.GetImageUpdates().GetNewer()) == 1 })
}

func named(name string) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Meta.Id, s.Spec.Name = name, name }
}

// A user deploys a new image of the tag, while the leader remembers the image before it.
func TestRememberedAnswerDoesNotUndoDeploy(t *testing.T) {
	h := newHub(t)
	c := NewChecker(anonymous, noCAs)
	list(t, c, running(h.host+"/app:1@"+h.push("app:1")))
	service := running(h.host + "/app:1@" + h.push("app:1"))
	revision := statetest.Revision(service)
	store, deploy := statetest.New(t), state.New(time.Now())
	deploy.Create(service)
	deploy.Create(revision)
	statetest.Commit(t, statetest.NewProposer(store), deploy)
	if got := c.List(t.Context(), store.Snapshot(), []*warrenv1.Service{service})[0]; len(got.GetNewer()) > 0 {
		t.Errorf("got %v", got)
	}
}

// pass lets time pass for the images that a service knows.
func pass(service *warrenv1.Service, d time.Duration) {
	for _, n := range service.GetImageUpdates().GetNewer() {
		n.FoundAt = timestamppb.New(n.GetFoundAt().AsTime().Add(-d))
	}
}

func waiting(s *warrenv1.Service) { s.Spec.AutoUpdate.MinAge = durationpb.New(3 * day) }

// Each check is made by a new leader.
func TestImagesOfDailyTagKeepTheirAge(t *testing.T) {
	h := newHub(t)
	first := h.pushIndex("app:1", map[string]string{"amd64": "first"})
	service := running(h.host+"/app:1@"+first, updating(tagLevel), waiting)
	var want []string
	for _, content := range []string{"a", "b", "c", "d"} {
		pass(service, day)
		want = slices.Insert(want, 0, h.host+"/app:1@"+h.pushIndex("app:1", map[string]string{"amd64": content}))
		newLeader(t).check(service)
	}
	expect := func(when string, want ...string) {
		t.Helper()
		if got := names(newLeader(t).check(service).GetNewer()); !slices.Equal(got, want) {
			t.Fatalf("%s: got %v, want %v", when, got, want)
		}
	}
	expect("after four images", want...)
	if age := time.Since(service.GetImageUpdates().GetNewer()[3].GetFoundAt().AsTime()); age < 3*day {
		t.Errorf("the first image has the age %v", age)
	}
	other := running(h.host+"/app:1@"+first, updating(tagLevel), named("other"))
	pass(service, day)
	if got := newLeader(t, service).check(other); time.Since(got.GetNewer()[0].GetFoundAt().AsTime()) < day {
		t.Errorf("for another service of the cluster, the age starts again: %v", got)
	}

	h.must(remote.Delete(h.ref(strings.TrimPrefix(strings.Replace(want[3], ":1@", "@", 1), h.host+"/"))))
	expect("after the registry has deleted an image", want[:3]...)
	h.pushIndex("app:1", map[string]string{"amd64": "c"})
	expect("after the tag has returned to the image before", want[1:3]...)
	h.pushIndex("app:1", map[string]string{"amd64": "first"})
	expect("after the tag has returned to the running image")
}

func TestDailyVersionsKeepTheirAge(t *testing.T) {
	h := newHub(t)
	service := running(h.host+"/app:1.0.0@"+h.push("app:1.0.0"), updating(patchLevel), waiting)
	for _, tag := range []string{"1.0.1", "1.0.2", "1.0.3"} {
		pass(service, day)
		h.push("app:" + tag)
		newLeader(t).check(service)
	}
	if got := tags(service.GetImageUpdates().GetNewer()); got != "1.0.3 1.0.2 1.0.1" {
		t.Errorf("got %s", got)
	}
	service.Spec.AutoUpdate.MinAge = nil
	if got := tags(newLeader(t).check(service).GetNewer()); got != "1.0.3" {
		t.Errorf("without a minimum age, got %s", got)
	}
}

func TestFewImagesOfHourlyTagAreKept(t *testing.T) {
	e := examination{service: running("app:1", updating(tagLevel), waiting)}
	var all []*warrenv1.NewerImage
	for hour := range 72 {
		all = append(all, &warrenv1.NewerImage{Image: "app:1", FoundAt: timestamppb.New(built.Add(time.Duration(hour)*time.Hour + time.Minute))})
	}
	if kept := slices.DeleteFunc(slices.Clone(all[:71]), func(n *warrenv1.NewerImage) bool { return !e.sampled(n, all) }); len(kept) != samples {
		t.Errorf("%d images are kept", len(kept))
	}
}

// The leader has checked the migration just before the release, and checks the web service just after it.
func TestNewerImageOfMigrationIsStoredFirst(t *testing.T) {
	h := newHub(t)
	web := running(h.host+"/web:1@"+h.push("web:1"), func(s *warrenv1.Service) {
		s.Spec.DependsOn = []*warrenv1.Dependency{{Service: "migrate", Condition: warrenv1.DependencyCondition_DEPENDENCY_CONDITION_COMPLETED}}
	})
	store := statetest.New(t, statetest.Cluster(), web, running(h.host+"/migrate:1@"+h.push("migrate:1"), updating(tagLevel), named("migrate")))
	start(t, store)
	await(t, store, func(*warrenv1.Service) bool { return store.Snapshot().Service("migrate").GetImageUpdates() != nil })
	h.push("web:1")
	h.push("migrate:1")
	change := state.New(time.Now())
	state.Update(change, store.Snapshot().Service("web"), func(s *warrenv1.Service) { updating(tagLevel)(s) })
	statetest.Commit(t, statetest.NewProposer(store), change)
	web = await(t, store, func(s *warrenv1.Service) bool { return len(s.GetImageUpdates().GetNewer()) > 0 })
	if migrate := store.Snapshot().Service("migrate"); len(migrate.GetImageUpdates().GetNewer()) == 0 || migrate.GetMeta().GetVersion() > web.GetMeta().GetVersion() {
		t.Errorf("the migration is %v", migrate)
	}
}
