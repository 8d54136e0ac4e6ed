package imagepush

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/google/go-containerregistry/pkg/v1/validate"

	"github.com/cuemby/warren/internal/ctl/images/localimage"
)

// quiet implements Progress.
type quiet struct{ last [2]int64 }

func (q *quiet) Read(int64, int64)      {}
func (q *quiet) Sent(sent, total int64) { q.last = [2]int64{sent, total} }

// layered returns an image with layers of random files. The same seeds give the same layers.
func layered(t *testing.T, env string, layers ...v1.Layer) v1.Image {
	t.Helper()
	image, err := mutate.AppendLayers(empty.Image, layers...)
	if err == nil {
		image, err = mutate.Config(image, v1.Config{Env: []string{env}})
	}
	if err != nil {
		t.Fatal(err)
	}
	return image
}

func randomLayer(t *testing.T, size int64) v1.Layer {
	t.Helper()
	layer, err := random.Layer(size, types.OCILayer)
	if err != nil {
		t.Fatal(err)
	}
	return layer
}

// save writes an image as `docker save` does.
func save(t *testing.T, tag string, image v1.Image) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "image.tar")
	named, err := name.NewTag(tag)
	if err == nil {
		err = tarball.WriteToFile(path, named, image)
	}
	if err != nil {
		t.Fatal(err)
	}
	return path
}

func (s *server) push(ctx context.Context, t *testing.T, p *Pusher, path, tag string) *Result {
	t.Helper()
	source := localimage.Open(path, tag, nil)
	defer source.Close()
	result, err := p.Push(ctx, source, tag, &quiet{})
	if err != nil {
		t.Fatalf("push %s: %v", tag, err)
	}
	s.check(t, tag, result)
	return result
}

// check pulls an image and verifies all of its digests.
func (s *server) check(t *testing.T, tag string, result *Result) {
	t.Helper()
	ref, err := name.ParseReference(s.at.Host + "/" + tag)
	if err != nil {
		t.Fatal(err)
	}
	image, err := remote.Image(ref)
	if err == nil {
		err = validate.Image(image)
	}
	if err != nil {
		t.Fatalf("pull %s: %v", tag, err)
	}
	if digest, _ := image.Digest(); digest != result.Digest {
		t.Errorf("%s has the digest %s, want %s", tag, digest, result.Digest)
	}
}

func TestPushSendsOnlyMissingLayers(t *testing.T) {
	s := newServer(t)
	p := New(http.DefaultTransport, s.at)
	base, code, newer := randomLayer(t, 1<<20), randomLayer(t, 1<<18), randomLayer(t, 1<<18)
	first := save(t, "shop:1", layered(t, "V=1", base, code))

	if got := s.push(t.Context(), t, p, first, "shop:1"); got.Sent < 1<<20 || got.Unchanged || got.Name != "docker.io/library/shop:1" {
		t.Errorf("the first push: %+v", got)
	}
	if got := s.push(t.Context(), t, p, first, "shop:1"); got.Sent != 0 || !got.Unchanged {
		t.Errorf("the same push again: %+v", got)
	}
	// Another process knows nothing about the first push.
	p = New(http.DefaultTransport, s.at)
	if got := s.push(t.Context(), t, p, save(t, "shop:2", layered(t, "V=2", base, newer)), "shop:2"); got.Sent < 1<<18 || got.Sent > 1<<19 {
		t.Errorf("a push with one new layer has sent %d bytes", got.Sent)
	}
}

func TestPushContinuesInsideLayer(t *testing.T) {
	s := newServer(t)
	const size = 4 << 20
	path := save(t, "shop:1", layered(t, "V=1", randomLayer(t, size)))
	ctx, cancel := context.WithCancel(t.Context())
	// The configuration is uploaded beside the layer. It must be complete before the interruption, or its
	// bytes could arrive during the second push.
	configured, complete := context.WithCancel(t.Context())
	registry := s.registry
	s.registry = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		registry.ServeHTTP(w, r)
		if r.Method == http.MethodPut {
			complete()
		}
	})
	s.breaks, s.cut = 1, size/2
	s.broken = func() {
		<-configured.Done()
		cancel()
	}
	source := localimage.Open(path, "shop:1", nil)
	defer source.Close()
	if _, err := New(http.DefaultTransport, s.at).Push(ctx, source, "shop:1", &quiet{}); err == nil {
		t.Fatal("the push did not notice that it was interrupted")
	}
	before := s.arrived()
	if before < size/2 || before > size/2+size/10 {
		t.Fatalf("%d bytes arrived before the interruption", before)
	}
	got := s.push(t.Context(), t, New(http.DefaultTransport, s.at), path, "shop:1")
	if again := s.arrived() - before; got.Sent != again || before+again > size+size/10 {
		t.Errorf("the second push has sent %d bytes, of which %d arrived; the first one had sent %d", got.Sent, again, before)
	}
}

func TestPushRetriesBrokenConnection(t *testing.T) {
	s := newServer(t)
	const size = 4 << 20
	path := save(t, "shop:1", layered(t, "V=1", randomLayer(t, size)))
	s.breaks, s.cut = 3, size/4
	s.push(t.Context(), t, New(http.DefaultTransport, s.at), path, "shop:1")
	if arrived := s.arrived(); s.breaks > 0 || arrived > size+size/10 {
		t.Errorf("%d bytes arrived for a layer of %d bytes", arrived, size)
	}
}

func TestPushRefusals(t *testing.T) {
	path := save(t, "shop:1", layered(t, "V=1", randomLayer(t, 1<<10)))
	for _, c := range []struct {
		refused string // the beginning of the request
		status  int
		body    string
		want    string
	}{
		{"GET /v2/", http.StatusNotFound, "", ErrUnsupported.Error()},
		{"GET /v2/", http.StatusForbidden, `{"errors":[{"code":"DENIED","message":"viewers cannot push"}]}`, "viewers cannot push"},
		{"POST /v2/shop/blobs/uploads/", http.StatusForbidden, `{"errors":[{"code":"DENIED","message":"no space is left"}]}`, "no space is left"},
		{"PUT /v2/shop/manifests/1", http.StatusBadRequest, `{"errors":[{"code":"MANIFEST_INVALID"}]}`, "MANIFEST_INVALID"},
		{"PUT /v2/shop/manifests/1", http.StatusInternalServerError, "broken\n", "the manager answered 500 Internal Server Error: broken"},
	} {
		s := newServer(t)
		registry := s.registry
		s.registry = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.Method+" "+r.URL.Path, c.refused) {
				w.WriteHeader(c.status)
				fmt.Fprint(w, c.body)
				return
			}
			registry.ServeHTTP(w, r)
		})
		source := localimage.Open(path, "shop:1", nil)
		_, err := New(http.DefaultTransport, s.at).Push(t.Context(), source, "shop:1", &quiet{})
		source.Close()
		if err == nil || err.Error() != c.want {
			t.Errorf("%s %d: got %v, want %s", c.refused, c.status, err, c.want)
		}
		if isManifest := strings.HasPrefix(c.refused, "PUT"); !isManifest && s.arrived() > 0 {
			t.Errorf("%s: data was sent", c.refused)
		}
	}
}

func TestPushNames(t *testing.T) {
	p := New(http.DefaultTransport, newServer(t).at)
	for _, wrong := range []string{"Shop:1", "shop:1@sha256:" + strings.Repeat("a", 64), ""} {
		if _, err := p.Push(t.Context(), localimage.Open("none", "", nil), wrong, &quiet{}); err == nil || strings.Contains(err.Error(), "no such file") {
			t.Errorf("%q: got %v", wrong, err)
		}
	}
}
