package newerimages

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"

	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	tagLevel   = warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_TAG
	patchLevel = warrenv1.AutoUpdateLevel_AUTO_UPDATE_LEVEL_PATCH
)

var built = time.Date(2026, 12, 1, 10, 0, 0, 0, time.UTC)

// A hub is a registry on this machine that records all requests.
type hub struct {
	t      *testing.T
	host   string
	images http.Handler

	mu       sync.Mutex
	requests []string
	// refuse, if set, answers instead of the registry.
	refuse http.HandlerFunc
	limits http.Header
}

func newHub(t *testing.T) *hub {
	t.Helper()
	h := &hub{t: t, images: realRegistry(t)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.mu.Lock()
		h.requests = append(h.requests, r.Method+" "+r.URL.Path)
		refuse := h.refuse
		maps.Copy(w.Header(), h.limits)
		h.mu.Unlock()
		if refuse != nil {
			refuse(w, r)
			return
		}
		h.images.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	h.host = strings.TrimPrefix(server.URL, "http://")
	return h
}

// push pushes a new image with the given tags, and returns its digest.
func (h *hub) push(tags ...string) string {
	h.t.Helper()
	return h.pushBuilt(built, tags...)
}

func (h *hub) pushBuilt(at time.Time, tags ...string) string {
	h.t.Helper()
	image, err := random.Image(64, 1)
	if err == nil {
		image, err = mutate.CreatedAt(image, v1.Time{Time: at})
	}
	if err == nil {
		config, _ := image.ConfigFile()
		config = config.DeepCopy()
		config.OS, config.Architecture = "linux", "amd64"
		image, err = mutate.ConfigFile(image, config)
	}
	if err != nil {
		h.t.Fatal(err)
	}
	for _, tag := range tags {
		ref, err := name.ParseReference(h.host + "/" + tag)
		if err == nil {
			err = remote.Write(ref, image)
		}
		if err != nil {
			h.t.Fatal(err)
		}
	}
	digest, err := image.Digest()
	if err != nil {
		h.t.Fatal(err)
	}
	return digest.String()
}

// asked returns the requests about manifests and tags since the last call.
func (h *hub) asked() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	all := slices.DeleteFunc(h.requests, func(r string) bool { return !strings.Contains(r, "/manifests/") && !strings.Contains(r, "/tags/") })
	h.requests = nil
	return all
}

func (h *hub) answer(refuse http.HandlerFunc) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.refuse = refuse
}

func noCAs() []string { return nil }

func anonymous(context.Context, string) (authn.Authenticator, error) { return authn.Anonymous, nil }

func running(image string, edits ...func(*warrenv1.Service)) *warrenv1.Service {
	return statetest.Replicated("web", 1, append([]func(*warrenv1.Service){func(s *warrenv1.Service) { s.Spec.Task.Container.Image = image }}, edits...)...)
}

func updating(level warrenv1.AutoUpdateLevel) func(*warrenv1.Service) {
	return func(s *warrenv1.Service) { s.Spec.AutoUpdate = &warrenv1.AutoUpdate{Level: level} }
}

// list returns the entry of the only service.
func list(t *testing.T, c *Checker, service *warrenv1.Service) *warrenv1.ServiceImage {
	t.Helper()
	return c.List(t.Context(), statetest.New(t, statetest.Cluster(), service).Snapshot(), []*warrenv1.Service{service})[0]
}

func names(newer []*warrenv1.NewerImage) (all []string) {
	for _, n := range newer {
		all = append(all, n.GetImage())
	}
	return all
}

func TestNewerImagesOfTagAndVersions(t *testing.T) {
	h := newHub(t)
	old := h.push("app:1.27.3")
	c := NewChecker(anonymous, noCAs)
	service := running(h.host + "/app:1.27.3@" + old)
	if got := list(t, c, service); len(got.GetNewer()) > 0 || got.GetProblem() != "" || got.GetImage() != h.host+"/app:1.27.3" || got.GetCheckedAt() == nil {
		t.Errorf("with the newest image: %v", got)
	}

	moved, patch, minor := h.push("app:1.27.3"), h.push("app:1.27.4", "app:1.27"), h.push("app:1.28.0")
	h.push("app:2.0.0", "app:1.28.1-rc1", "app:1.29.0-alpine")
	h.asked()
	if got := list(t, c, service); len(got.GetNewer()) > 0 || len(h.asked()) > 0 {
		t.Errorf("the registry was asked again after a moment: %v", got)
	}
	c = NewChecker(anonymous, noCAs) // of the next leader
	got := list(t, c, service)
	want := []string{h.host + "/app:1.27.3@" + moved, h.host + "/app:1.27.4@" + patch, h.host + "/app:1.28.0@" + minor}
	if !slices.Equal(names(got.GetNewer()), want) {
		t.Fatalf("got %v, want %v", names(got.GetNewer()), want)
	}
	for _, newer := range got.GetNewer() {
		if !newer.GetBuiltAt().AsTime().Equal(built) || !slices.Equal(newer.GetPlatforms(), []string{"linux/amd64"}) {
			t.Errorf("the description of the image is %v", newer)
		}
	}
}

// Docker Hub counts GET requests for manifests as pulls. If few pulls are left, nodes need them.
func TestNoPullsIfRegistryPermitsFew(t *testing.T) {
	h := newHub(t)
	old := h.push("app:1")
	moved := h.push("app:1")
	h.limits = http.Header{"Ratelimit-Limit": {"100;w=21600"}, "Ratelimit-Remaining": {"20;w=21600"}}
	h.asked()
	got := list(t, NewChecker(anonymous, noCAs), running(h.host+"/app:1@"+old))
	if asked := h.asked(); !slices.Equal(asked, []string{"HEAD /v2/app/manifests/1"}) {
		t.Errorf("the registry received %q", asked)
	}
	if len(got.GetNewer()) != 1 || got.GetNewer()[0].GetImage() != h.host+"/app:1@"+moved || got.GetNewer()[0].GetBuiltAt() != nil {
		t.Errorf("got %v", got)
	}
}

func TestRegistryNotAskedWhileItLimitsRequests(t *testing.T) {
	h := newHub(t)
	old := h.push("app:1", "app:2", "app:3")
	c := NewChecker(anonymous, noCAs)
	if got := list(t, c, running(h.host+"/app:3@"+old)); got.GetProblem() != "" {
		t.Fatal(got)
	}
	h.answer(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "7200")
		w.WriteHeader(http.StatusTooManyRequests)
	})
	h.asked()
	if got := list(t, c, running(h.host+"/app:1@"+old)); got.GetProblem() != "the registry limits the number of requests" || got.GetCheckedAt() != nil {
		t.Errorf("got %v", got)
	}
	h.asked()
	if got := list(t, c, running(h.host+"/app:2@"+old)); got.GetProblem() != "the registry limits the number of requests" || len(h.asked()) > 0 {
		t.Errorf("another image was asked for: %v", got)
	}
	if until := time.Until(c.hosts[h.host].until); until < time.Hour || until > 2*time.Hour {
		t.Errorf("the next request is sent in %v", until)
	}
	c.repositories[h.host+"/app"].digests["3"].tried = time.Now().Add(-time.Hour)
	if got := list(t, c, running(h.host+"/app:3@"+old)); got.GetProblem() == "" || got.GetCheckedAt() == nil {
		t.Errorf("the earlier answer is missing: %v", got)
	}
}

func TestImageWithoutTagHasNoNewerImage(t *testing.T) {
	digest := "sha256:" + strings.Repeat("a", 64)
	if got := list(t, NewChecker(anonymous, noCAs), running("app@"+digest)); !strings.Contains(got.GetProblem(), "no tag") || got.GetImage() != "app@"+digest {
		t.Errorf("got %v", got)
	}
}

// busy is a proposer that refuses the first write, as if the service had changed at the same time.
type busy struct {
	*statetest.Proposer
	refused atomic.Bool
}

func (b *busy) Propose(ctx context.Context, transactions ...*state.Transaction) ([]error, error) {
	if !b.refused.Swap(true) {
		return []error{errors.New("the service has changed")}, nil
	}
	return b.Proposer.Propose(ctx, transactions...)
}

// start runs a worker until the test ends.
func start(t *testing.T, store *state.Store) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	w := &Worker{Checker: NewChecker(anonymous, noCAs), Store: store,
		Proposer: &busy{Proposer: statetest.NewProposer(store)}, Logger: slog.New(slog.DiscardHandler)}
	go func() { ended <- w.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("the worker ended with %v", err)
		}
	})
}

// await waits until the service fulfils a condition.
func await(t *testing.T, store *state.Store, condition func(*warrenv1.Service) bool) *warrenv1.Service {
	t.Helper()
	for {
		changed := store.Changed()
		if service := store.Snapshot().Service("web"); condition(service) {
			return service
		}
		select {
		case <-changed:
		case <-time.After(10 * time.Second):
			t.Fatalf("the service stays %v", store.Snapshot().Service("web"))
		}
	}
}

func TestWorkerFindsImagesForAutomaticUpdates(t *testing.T) {
	h := newHub(t)
	old := h.push("app:1.27.3")
	patch, moved := h.push("app:1.27.4"), h.push("app:1.27.3")
	h.push("app:1.28.0")
	image := h.host + "/app:1.27.3@" + old
	store := statetest.New(t, statetest.Cluster(), running(image))
	h.asked()
	start(t, store)

	change := func(edit func(*warrenv1.Service)) {
		t.Helper()
		service := running(image, edit)
		service.Meta.Version = store.Snapshot().Service("web").GetMeta().GetVersion()
		service.ImageUpdates = store.Snapshot().Service("web").GetImageUpdates()
		statetest.Put(t, store, service)
	}
	change(updating(patchLevel))
	service := await(t, store, func(s *warrenv1.Service) bool { return s.GetImageUpdates() != nil })
	if got, want := names(service.GetImageUpdates().GetNewer()), []string{h.host + "/app:1.27.4@" + patch, h.host + "/app:1.27.3@" + moved}; !slices.Equal(got, want) || service.GetImageUpdates().GetCheckedImage() != image {
		t.Errorf("got %v", service.GetImageUpdates())
	}
	if service.GetWrittenAt() == 0 {
		t.Error("the write counts as a change by a user")
	}

	h.asked()
	change(updating(tagLevel))
	service = await(t, store, func(s *warrenv1.Service) bool { return len(s.GetImageUpdates().GetNewer()) == 1 })
	if got := names(service.GetImageUpdates().GetNewer()); got[0] != h.host+"/app:1.27.3@"+moved {
		t.Errorf("with the level tag, got %v", got)
	}
	if asked := h.asked(); len(asked) > 0 {
		t.Errorf("the change of the level caused the requests %q", asked)
	}
	change(func(*warrenv1.Service) {})
	await(t, store, func(s *warrenv1.Service) bool { return s.GetImageUpdates() == nil })
}

// A new leader has no memory. It must not check all images at the same time.
func TestChecksOfNewLeaderAreSpread(t *testing.T) {
	var objects []state.Object
	for i := range 100 {
		image := "registry.invalid/app" + string(rune('a'+i%26)) + string(rune('a'+i/26)) + ":1"
		service := statetest.Replicated(image[17:21]+"x", 1, updating(tagLevel), func(s *warrenv1.Service) {
			s.Spec.Task.Container.Image = image
			s.ImageUpdates = &warrenv1.ImageUpdates{CheckedImage: image}
		})
		service.Meta.Id, service.Spec.Name = image[17:22], image[17:22]
		objects = append(objects, service)
	}
	s, now := statetest.New(t, objects...).Snapshot(), time.Now()
	if due, next := new(Worker).due(s, now); len(due) > 0 || next.Before(now) || next.After(now.Add(interval)) {
		t.Errorf("%d images are due at once, and the next one in %v", len(due), next.Sub(now))
	}
	if due, _ := new(Worker).due(s, now.Add(-interval/2)); len(due) < 30 || len(due) > 70 {
		t.Errorf("%d of 100 images are due after half of the interval", len(due))
	}
	if due, _ := new(Worker).due(s, now.Add(-interval)); len(due) != 100 {
		t.Errorf("%d of 100 images are due after the interval", len(due))
	}
}
