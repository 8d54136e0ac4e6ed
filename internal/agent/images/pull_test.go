package images

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distribution/reference"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// pushLarge pushes an image with a layer that containerd does not have yet, and returns this layer.
func pushLarge(t *testing.T, l *containerdlab.Lab, name string) v1.Layer {
	t.Helper()
	layer, err := random.Layer(4<<20, types.DockerLayer)
	if err != nil {
		t.Fatal(err)
	}
	image, err := containerdlab.ActorImage(l.Actor)
	if err != nil {
		t.Fatal(err)
	}
	if image, err = mutate.AppendLayers(image, layer); err != nil {
		t.Fatal(err)
	}
	if err := l.Push(name, image); err != nil {
		t.Fatal(err)
	}
	return layer
}

// A registry stops sending in the middle of a layer. The next try continues from there.
func TestPullResumesAfterRegistryStoppedSending(t *testing.T) {
	l := containerdlab.Start(t)
	layer := pushLarge(t, l, "silent:1")
	digest, err := layer.Digest()
	if err != nil {
		t.Fatal(err)
	}
	size, err := layer.Size()
	if err != nil {
		t.Fatal(err)
	}
	ending := make(chan struct{})
	var mu sync.Mutex
	var ranges []string
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/blobs/"+digest.String()) || r.Method != http.MethodGet {
			containerdlab.Start(t).Handler.ServeHTTP(w, r)
			return
		}
		mu.Lock()
		first := len(ranges) == 0
		ranges = append(ranges, r.Header.Get("Range"))
		mu.Unlock()
		if !first {
			containerdlab.Start(t).Handler.ServeHTTP(w, r)
			return
		}
		whole := httptest.NewRecorder()
		containerdlab.Start(t).Handler.ServeHTTP(whole, r)
		w.Header().Set("Content-Length", strconv.FormatInt(size, 10))
		_, _ = io.CopyN(w, whole.Body, size/2)
		_ = http.NewResponseController(w).Flush()
		<-ending
	}))
	defer proxy.Close()
	defer close(ending)
	b := openBench(t, testOptions(t, l))
	b.registries.Silence = 500 * time.Millisecond
	image := strings.TrimPrefix(proxy.URL, "http://") + "/silent:1"

	_, err = b.Pull(t.Context(), image, nil)
	if err == nil || !strings.Contains(err.Error(), "stopped sending in the middle of the image: no data for 500ms") || !registryUnreachable(err) {
		t.Fatalf("got %v", err)
	}
	if got := reason.FromError(err).GetCode(); got != warrenv1.ReasonCode_REASON_CODE_REGISTRY_UNREACHABLE {
		t.Errorf("got reason %v", got)
	}
	named, err := reference.ParseDockerRef(image)
	if err != nil {
		t.Fatal(err)
	}
	// Do not use Pull: for a moment after a failed pull, it returns the same error again, because
	// tasks that need the same image share their pulls.
	if _, err := b.pullMissing(t.Context(), named, "", func(string) {}); err != nil {
		t.Fatal(err)
	}
	if len(ranges) < 2 || !strings.HasPrefix(ranges[1], "bytes=") || ranges[1] == "bytes=0-" {
		t.Errorf("got requests for ranges %q", ranges)
	}
}

func TestPullFromRateLimitedRegistry(t *testing.T) {
	l := containerdlab.Start(t)
	var requests atomic.Int32
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.Header().Set("Retry-After", "3600")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer registry.Close()
	b := openBench(t, testOptions(t, l))
	host := strings.TrimPrefix(registry.URL, "http://")
	var waiting sync.WaitGroup
	for i := range 50 {
		waiting.Go(func() {
			_, err := b.Pull(t.Context(), fmt.Sprintf("%s/app:%d", host, i%2), nil)
			why := reason.FromError(err)
			if !registryUnreachable(err) || why.GetCode() != warrenv1.ReasonCode_REASON_CODE_REGISTRY_RATE_LIMITED ||
				time.Until(why.GetImage().GetRetryAt().AsTime()) < 59*time.Minute || why.GetImage().GetRegistry() != host {
				t.Errorf("got %v, %v", err, why)
			}
		})
	}
	waiting.Wait()
	if got := requests.Load(); got > 2 {
		t.Errorf("the registry received %d requests", got)
	}
}

// Registries redirect requests for layers to URLs whose queries contain credentials, so no error
// may show a query.
func TestPullErrorOmitsURLQuery(t *testing.T) {
	got := withoutQueryError{fmt.Errorf(`Get "https://cdn.example/layer?X-Signature=secret&a=b": dial tcp: refused`)}.Error()
	if want := `Get "https://cdn.example/layer": dial tcp: refused`; got != want {
		t.Errorf("got %s", got)
	}
}

// The agent tries the node's own login first, then the cluster's login, and then a pull without a
// login.
func TestPullWithClusterLogin(t *testing.T) {
	l := containerdlab.Start(t)
	// Like Docker Hub, this registry requires a token for each request. A client without a login
	// gets a token for public images. But a client with a wrong password gets no token.
	const right = "right"
	var proxy *httptest.Server
	proxy = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, given := r.BasicAuth()
		switch {
		case r.URL.Path == "/token" && r.Method == http.MethodPost: // for another kind of login
			w.WriteHeader(http.StatusNotFound)
		case r.URL.Path == "/token" && given && password != right:
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/token":
			fmt.Fprintf(w, `{"token": "given %s"}`, password)
		case r.Header.Get("Authorization") == "Bearer given "+right, r.Header.Get("Authorization") != "" && strings.Contains(r.URL.Path, "public"):
			containerdlab.Start(t).Handler.ServeHTTP(w, r)
		default:
			w.Header().Set("WWW-Authenticate", `Bearer realm="`+proxy.URL+`/token",service="test"`)
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer proxy.Close()
	host := strings.TrimPrefix(proxy.URL, "http://")
	for i, c := range []struct {
		name, image, node, cluster string // node and cluster are passwords
		asked                      int    // how often the manager is asked
		refused                    bool
	}{
		{name: "cluster's login", image: "private", cluster: right, asked: 1},
		{name: "node's login", image: "private", node: right, cluster: "wrong"},
		{name: "node's login refused", image: "private", node: "wrong", cluster: right, asked: 1},
		{name: "both refused", image: "private", node: "wrong", cluster: "wrong", asked: 1, refused: true},
		{name: "no login", image: "private", asked: 1, refused: true},
		{name: "public image", image: "public", asked: 1},
		{name: "public image and wrong login", image: "public", cluster: "wrong", asked: 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			o := testOptions(t, l)
			o.Registries.DockerConfig = filepath.Join(t.TempDir(), "config.json")
			if c.node != "" {
				config := fmt.Sprintf(`{"auths": {%q: {"username": "ann", "password": %q}}}`, host, c.node)
				if err := os.WriteFile(o.Registries.DockerConfig, []byte(config), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			asked := 0
			o.ClusterLogin = func(_ context.Context, registry string) (user, secret string) {
				if asked++; registry != host {
					t.Errorf("asked for the login of %s", registry)
				}
				if c.cluster == "" {
					return "", ""
				}
				return "ann", c.cluster
			}
			tag := fmt.Sprint(c.image, ":", i)
			if err := l.Push(tag, l.Image); err != nil {
				t.Fatal(err)
			}
			_, err := openBench(t, o).Pull(t.Context(), host+"/"+tag, nil)
			switch {
			case !c.refused && err != nil:
				t.Errorf("got %v", err)
			case c.refused && (err == nil || reason.FromError(err).GetCode() != warrenv1.ReasonCode_REASON_CODE_IMAGE_UNAUTHORIZED ||
				!strings.Contains(err.Error(), "warrenctl registry login "+host)):
				t.Errorf("got %v, want an error with the remedy", err)
			}
			if asked != c.asked {
				t.Errorf("the manager was asked %d times", asked)
			}
		})
	}
}

func TestRegistryOverloadedStatusCodes(t *testing.T) {
	b := newBench(t)
	for status, want := range map[int]bool{
		http.StatusTooManyRequests: true, http.StatusInternalServerError: true, http.StatusBadGateway: true,
		http.StatusServiceUnavailable: true, http.StatusNotFound: false, http.StatusForbidden: false,
	} {
		web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		_, err := b.Pull(t.Context(), strings.TrimPrefix(web.URL, "http://")+"/test:1", nil)
		web.Close()
		if err == nil || RegistryOverloaded(err) != want {
			t.Errorf("%d: overloaded is %t for %v", status, !want, err)
		}
	}
}
