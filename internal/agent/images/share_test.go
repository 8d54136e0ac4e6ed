package images

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cuemby/warren/internal/agent/images/imageshare"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/test/containerdlab"
)

// nodes are several nodes with their own containerd, which give each other images. The test is their
// manager.
type nodes struct {
	t    testing.TB
	lab  *containerdlab.Lab
	ca   *pki.CA
	port uint16

	mu      sync.Mutex
	located []string // the requests of all nodes: NODE DIGEST FAILURE
	// locate returns the source of a blob: the name of a node, or an empty string for the registry.
	locate func(node string, request *warrenv1.LocateBlob) string
	// progress, if set, receives how many bytes of a blob a node has.
	progress func(node string, blob *warrenv1.BlobOffset)
	addrs    map[string]string
}

// sharingNode is a node with a containerd of its own.
type sharingNode struct {
	*bench
	share *imageshare.Share
}

func newNodes(t testing.TB) *nodes {
	t.Helper()
	l := containerdlab.Start(t)
	ca, err := pki.NewCA("cluster", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer free.Close()
	return &nodes{t: t, lab: l, ca: ca, port: uint16(free.Addr().(*net.TCPAddr).Port), addrs: map[string]string{}}
}

// add starts a node. Its address is 127.0.0.N.
func (n *nodes) add(name string) *sharingNode {
	n.t.Helper()
	dir, err := os.MkdirTemp("", "wrt") // short, because it contains a socket
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { os.RemoveAll(dir) })
	containerd, err := containerdlab.StartDaemon(dir)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(containerd.Kill)
	n.mu.Lock()
	addr := fmt.Sprintf("127.0.0.%d", len(n.addrs)+2)
	n.addrs[name] = addr
	n.mu.Unlock()
	share := imageshare.New(imageshare.Options{
		Managers: testManager{n, name}, Credentials: n.credentials(n.ca, warrenv1.Role_ROLE_AGENT, name), Port: n.port,
		Logger: slog.New(slog.NewTextHandler(n.t.Output(), &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	o := testOptions(n.t, n.lab)
	o.Address, o.Share = containerd.Address, share
	b := openBench(n.t, o)
	ctx, cancel := context.WithCancel(context.Background())
	served := make(chan struct{})
	go func() {
		defer close(served)
		share.Serve(ctx, b.Store, testNetwork(addr))
	}()
	n.t.Cleanup(func() {
		cancel()
		<-served
	})
	n.awaitListener(addr)
	return &sharingNode{bench: b, share: share}
}

// awaitListener waits until a node accepts connections. Serve does not report when it listens.
func (n *nodes) awaitListener(addr string) {
	n.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(5 * time.Millisecond) {
		connection, err := net.Dial("tcp", net.JoinHostPort(addr, strconv.Itoa(int(n.port))))
		if err == nil {
			connection.Close()
			return
		}
		if time.Now().After(deadline) {
			n.t.Fatal(err)
		}
	}
}

// credentials returns a new certificate of a CA.
func (n *nodes) credentials(ca *pki.CA, role warrenv1.Role, name string) *pki.Holder {
	n.t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		n.t.Fatal(err)
	}
	cert, err := ca.Issue(&key.PublicKey, pki.Identity{Cluster: "cluster", Role: role, Name: name}, time.Hour, time.Now())
	if err != nil {
		n.t.Fatal(err)
	}
	credentials, err := pki.New(key, cert, [][]byte{ca.Certificate.Raw}, nil)
	if err != nil {
		n.t.Fatal(err)
	}
	return pki.NewHolder(credentials)
}

type testNetwork string

func (n testNetwork) Addr() (netip.Addr, <-chan struct{}) { return netip.MustParseAddr(string(n)), nil }
func (n testNetwork) HasPeer(node string) bool            { return node != "removed" }

// testManager answers the calls of one node.
type testManager struct {
	*nodes
	node string
}

func (m testManager) LocateImage(ctx context.Context) (imageshare.Call, error) {
	return &testCall{testManager: m, ctx: ctx, answers: make(chan *warrenv1.LocateImageResponse, 64)}, nil
}

type testCall struct {
	testManager
	ctx     context.Context
	answers chan *warrenv1.LocateImageResponse
}

func (c *testCall) Send(m *warrenv1.LocateImageRequest) error {
	for _, blob := range m.GetProgress().GetBlobs() {
		if c.progress != nil {
			c.progress(c.node, blob)
		}
	}
	request := m.GetLocate()
	if request == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.located = append(c.located, fmt.Sprint(c.node, " ", request.GetDigest(), " ", request.GetFailure()))
	source := &warrenv1.BlobSource{Digest: request.GetDigest()}
	if source.NodeId = c.locate(c.node, request); source.GetNodeId() != "" {
		source.Address = c.addrs[source.GetNodeId()]
	}
	c.answers <- &warrenv1.LocateImageResponse{Source: source}
	return nil
}

func (c *testCall) Receive() (*warrenv1.LocateImageResponse, error) {
	select {
	case m := <-c.answers:
		return m, nil
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

// slowRegistry passes requests on to the registry of all tests, and sends layers slowly.
type slowRegistry struct {
	*httptest.Server
	mu     sync.Mutex
	blobs  map[string]int    // requests by digest
	ranges map[string]string // the last range that was requested, by digest
	paused chan struct{}     // if set, layers stop in the middle until it is closed
}

func newSlowRegistry(t testing.TB) *slowRegistry {
	l := containerdlab.Start(t)
	r := &slowRegistry{blobs: map[string]int{}, ranges: map[string]string{}}
	r.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		_, digest, is := strings.Cut(request.URL.Path, "/blobs/")
		if !is || request.Method != http.MethodGet {
			l.Handler.ServeHTTP(w, request)
			return
		}
		r.mu.Lock()
		r.blobs[digest]++
		if part := request.Header.Get("Range"); part != "" {
			r.ranges[digest] = part
		}
		paused := r.paused
		r.mu.Unlock()
		whole := httptest.NewRecorder()
		l.Handler.ServeHTTP(whole, request)
		maps.Copy(w.Header(), whole.Header())
		w.WriteHeader(whole.Code)
		if paused != nil && whole.Body.Len() > 1<<20 {
			_, _ = io.CopyN(w, whole.Body, int64(whole.Body.Len()/2))
			_ = http.NewResponseController(w).Flush()
			select {
			case <-paused:
			case <-request.Context().Done():
			}
		}
		_, _ = io.Copy(w, whole.Body)
	}))
	t.Cleanup(r.Close)
	return r
}

func (r *slowRegistry) host() string { return strings.TrimPrefix(r.URL, "http://") }

// A node gets an image from another node although the registry does not answer any more.
func TestPullFromOtherNodeWithoutRegistry(t *testing.T) {
	n := newNodes(t)
	registry := newSlowRegistry(t)
	pushLarge(t, n.lab, "shared:1")
	n.locate = func(string, *warrenv1.LocateBlob) string { return "" }
	first := n.add("first")
	pulled, err := first.Pull(t.Context(), registry.host()+"/shared:1", nil)
	if err != nil {
		t.Fatal(err)
	}
	registry.Close()

	n.locate = func(string, *warrenv1.LocateBlob) string { return "first" }
	second := n.add("second")
	if second.image, err = second.Pull(t.Context(), registry.host()+"/shared:1@"+pulled.Digest, nil); err != nil {
		t.Fatal(err)
	}
	if second.image.Digest != pulled.Digest {
		t.Errorf("got %v, want %v", second.image, pulled)
	}
	second.wantUnpacked()
}

// A node keeps a copy for other nodes, without unpacked layers. A task of it can start without the
// registry.
func TestCopyServesTaskWithoutRegistry(t *testing.T) {
	n := newNodes(t)
	registry := newSlowRegistry(t)
	n.locate = func(string, *warrenv1.LocateBlob) string { return "" }
	node := n.add("node")
	digest := imageDigest(t, n.lab.Image)
	image := registry.host() + "/test:1@" + digest
	if err := node.Copy(t.Context(), image, false); err != nil {
		t.Fatal(err)
	}
	node.confirming.Wait()
	stored, here := node.stored(digest)
	if !here || !stored.Pulled || len(stored.Names) != 2 {
		t.Fatalf("got %+v", stored)
	}
	for piece := range stored.Pieces {
		if strings.HasPrefix(piece, "layer ") {
			t.Errorf("%s is unpacked", piece)
		}
	}
	if err := node.NoteCopy(t.Context(), stored, true); err != nil {
		t.Fatal(err)
	}
	if stored, _ := node.stored(digest); !stored.Copy {
		t.Error("the copy is not marked")
	}
	registry.Close()
	var err error
	if node.image, err = node.Pull(t.Context(), image, nil); err != nil {
		t.Fatal(err)
	}
	node.wantUnpacked()
}

// If a task needs an image while the node gets a copy of it, the task's pull continues with what has
// arrived.
func TestPullContinuesCopy(t *testing.T) {
	n := newNodes(t)
	registry := newSlowRegistry(t)
	registry.paused = make(chan struct{})
	digest, size := describeLayer(t, pushLarge(t, n.lab, "continued:1"))
	n.locate = func(string, *warrenv1.LocateBlob) string { return "" }
	arrived := make(chan struct{})
	half := sync.OnceFunc(func() { close(arrived) })
	n.progress = func(_ string, blob *warrenv1.BlobOffset) {
		if blob.GetDigest() == digest && int64(blob.GetOffset()) >= size/2 {
			half()
		}
	}
	node := n.add("node")
	image := registry.host() + "/continued:1"
	copied := make(chan error, 1)
	go func() { copied <- node.Copy(t.Context(), image, false) }()
	select {
	case <-arrived:
	case err := <-copied:
		t.Fatal("the copy has ended early: ", err)
	}
	close(registry.paused)
	if _, err := node.Pull(t.Context(), image, nil); err != nil {
		t.Fatal(err)
	}
	if err := <-copied; err != nil && !errors.Is(err, errNeeded) {
		t.Error(err)
	}
	if left, err := node.client.LeasesService().List(node.context(t.Context())); err != nil || len(left) > 0 {
		t.Errorf("the copy has left leases: %v, %v", left, err)
	}
	registry.mu.Lock()
	defer registry.mu.Unlock()
	if n := registry.blobs[digest]; n > 1 && registry.ranges[digest] == "" {
		t.Errorf("got %d requests for the whole layer", n)
	}
}

// A node has a damaged layer. The layer is received again from elsewhere, and the manager learns which
// node has sent wrong content.
func TestPullAfterWrongContent(t *testing.T) {
	n := newNodes(t)
	registry := newSlowRegistry(t)
	digest, size := describeLayer(t, pushLarge(t, n.lab, "damaged:1"))
	n.locate = func(string, *warrenv1.LocateBlob) string { return "" }
	damaged := n.add("damaged")
	image := registry.host() + "/damaged:1"
	if _, err := damaged.Pull(t.Context(), image, nil); err != nil {
		t.Fatal(err)
	}
	folder, err := damaged.blobFolder(damaged.context(t.Context()))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(folder, "blobs", "sha256", strings.TrimPrefix(digest, "sha256:"))
	if err := os.Chmod(path, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, make([]byte, size), 0o600); err != nil {
		t.Fatal(err)
	}
	blamed := false
	n.locate = func(_ string, request *warrenv1.LocateBlob) string {
		if request.GetDigest() == digest && request.GetFailure() == warrenv1.BlobFailure_BLOB_FAILURE_WRONG_CONTENT {
			blamed = true
		}
		if blamed {
			return ""
		}
		return "damaged"
	}
	if _, err := n.add("second").Pull(t.Context(), image, nil); err != nil {
		t.Fatal(err)
	}
	if !blamed || registry.blobs[digest] != 2 {
		t.Errorf("the node was reported: %t; the registry sent the layer %d times, want 2", blamed, registry.blobs[digest])
	}
}

// Programs in tasks can reach the address where nodes give images. They get nothing without the
// certificate of another node of the cluster.
func TestBlobsOnlyForNodesOfCluster(t *testing.T) {
	n := newNodes(t)
	n.locate = func(string, *warrenv1.LocateBlob) string { return "" }
	n.add("node")
	server := net.JoinHostPort(n.addrs["node"], strconv.Itoa(int(n.port)))
	other, err := pki.NewCA("cluster", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	for name, config := range map[string]*tls.Config{
		"no certificate":  {InsecureSkipVerify: true},
		"user":            n.credentials(n.ca, warrenv1.Role_ROLE_ADMIN, "ann").PeerClientConfig("node"),
		"removed node":    n.credentials(n.ca, warrenv1.Role_ROLE_AGENT, "removed").PeerClientConfig("node"),
		"another cluster": n.credentials(other, warrenv1.Role_ROLE_AGENT, "first").PeerClientConfig("node"),
		"another server":  n.credentials(n.ca, warrenv1.Role_ROLE_AGENT, "first").PeerClientConfig("second"),
		"node":            n.credentials(n.ca, warrenv1.Role_ROLE_AGENT, "first").PeerClientConfig("node"),
	} {
		client := http.Client{Transport: &http.Transport{TLSClientConfig: config}, Timeout: patience}
		response, err := client.Get("https://" + server + "/blobs/sha256:" + strings.Repeat("0", 64))
		if err == nil {
			response.Body.Close()
		}
		if (err == nil) != (name == "node") {
			t.Errorf("%s: got error %v", name, err)
		}
	}
}

func imageDigest(t testing.TB, image v1.Image) string {
	t.Helper()
	digest, err := image.Digest()
	if err != nil {
		t.Fatal(err)
	}
	return digest.String()
}

// While the first node receives a layer, the second node receives the part that is there already.
func TestPullFollowsLayerThatArrives(t *testing.T) {
	n := newNodes(t)
	registry := newSlowRegistry(t)
	registry.paused = make(chan struct{})
	layer := pushLarge(t, n.lab, "flow:1")
	digest, size := describeLayer(t, layer)
	n.locate = func(node string, _ *warrenv1.LocateBlob) string {
		if node == "second" {
			return "first"
		}
		return ""
	}
	arrived := make(chan struct{})
	half := sync.OnceFunc(func() { close(arrived) })
	n.progress = func(node string, blob *warrenv1.BlobOffset) {
		// The last MiB may be neither in containerd's file yet, nor in the memory for other nodes.
		if node == "second" && blob.GetDigest() == digest && int64(blob.GetOffset()) >= size/2-1<<20 {
			half()
		}
	}
	first, second := n.add("first"), n.add("second")
	pulled := make(chan error, 2)
	go func() {
		_, err := first.Pull(t.Context(), registry.host()+"/flow:1", nil)
		pulled <- err
	}()
	go func() {
		_, err := second.Pull(t.Context(), registry.host()+"/flow:1", nil)
		pulled <- err
	}()
	select {
	case <-arrived: // although the first node has only a half
	case err := <-pulled:
		t.Fatal("a pull has ended early: ", err)
	case <-time.After(patience):
		t.Fatal("the second node receives nothing")
	}
	close(registry.paused)
	for range 2 {
		if err := <-pulled; err != nil {
			t.Error(err)
		}
	}
	if got := registry.blobs[digest]; got != 1 {
		t.Errorf("the registry sent the layer of %d bytes %d times", size, got)
	}
}

func describeLayer(t testing.TB, layer v1.Layer) (digest string, size int64) {
	t.Helper()
	sum, err := layer.Digest()
	if err == nil {
		size, err = layer.Size()
	}
	if err != nil {
		t.Fatal(err)
	}
	return sum.String(), size
}
