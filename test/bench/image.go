package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/sync/errgroup"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/agent/images/imageshare"
	"github.com/cuemby/warren/internal/manager/dispatch/imagesources"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/state/statetest"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	imageNodes  = 50
	imageLayers = 5
	layerBytes  = 12 << 20
	// registryRate is the upload rate of the registry in bytes per second, for all nodes together. It is
	// so low that 50 nodes on the processors of one computer can receive data at this rate.
	registryRate = 2 << 20
)

// measureImage measures how long it takes until 50 nodes have an image, compared with one node. The
// registry's upload rate is the limit. The nodes are agents' image stores in this process, with their own
// containerd namespaces and addresses, and the leader's choice of sources. They use TLS, but not
// WireGuard, and do not unpack the layers.
func measureImage(ctx context.Context, b *bench) (err error) {
	l, err := newImageLab(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.close()) }()

	layers := make([]v1.Layer, 2*imageLayers+1)
	for i := range layers {
		if layers[i], err = random.Layer(layerBytes, types.DockerLayer); err != nil {
			return err
		}
	}
	first, err := l.push("app:1", layers[:imageLayers])
	if err != nil {
		return err
	}
	// The node that is measured alone gets another image. Otherwise it would give its layers to the others.
	other, err := l.push("other:1", layers[imageLayers+1:])
	if err != nil {
		return err
	}
	// The update replaces one of the five layers.
	update, err := l.push("app:2", append([]v1.Layer{layers[imageLayers]}, layers[1:imageLayers]...))
	if err != nil {
		return err
	}

	alone, err := l.measure(ctx, other, imageNodes, imageNodes+1)
	if err != nil {
		return err
	}
	all, err := l.measure(ctx, first, 0, imageNodes)
	if err != nil {
		return err
	}
	changed, err := l.measure(ctx, update, 0, imageNodes)
	if err != nil {
		return err
	}
	what := fmt.Sprintf("an image of %d MiB from a registry that sends %d MiB/s", imageLayers*layerBytes>>20, registryRate>>20)
	b.row("image_1_s", alone.Seconds(), "s", what+", to one node")
	b.row("image_50_s", all.Seconds(), "s", fmt.Sprintf("the same image to %d nodes", imageNodes))
	b.row("image_50_of_1", all.Seconds()/alone.Seconds(), "", fmt.Sprintf("%d nodes compared with one; the registry alone would need %d times the time of one", imageNodes, imageNodes))
	b.row("image_update_part", changed.Seconds()/all.Seconds(), "", "an update of a fifth of the image, compared with the whole image")
	return nil
}

// imageLab has the nodes, their manager and the registry.
type imageLab struct {
	host     *host
	registry *http.Server
	address  string
	sources  *imagesources.Sources
	ca       *pki.CA
	port     uint16
	nodes    []*images.Store
	serving  sync.WaitGroup
	stop     context.CancelFunc
}

func newImageLab(ctx context.Context) (l *imageLab, err error) {
	// The folder is in memory. Otherwise the nodes would wait for each other, because containerd writes its
	// database to the disk several times for each blob, and all nodes share one containerd here.
	dir, err := os.MkdirTemp("/dev/shm", "warren-bench-image-")
	if err != nil {
		return nil, err
	}
	l = &imageLab{host: &host{dir: dir, isolated: true}}
	serving, stop := context.WithCancel(ctx)
	l.stop = stop
	defer func() {
		if err != nil {
			err = errors.Join(err, l.close())
		}
	}()
	if err := l.host.startContainerd(ctx); err != nil {
		return l, err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		return l, err
	}
	l.address = listener.Addr().String()
	limit := &rateLimit{}
	content := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	l.registry = &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		content.ServeHTTP(limitedWriter{w, limit}, r)
	})}
	l.serving.Go(func() { _ = l.registry.Serve(listener) }) // until close
	free, err := freeAddress()
	if err != nil {
		return l, err
	}
	l.port = netip.MustParseAddrPort(free).Port()
	if l.ca, err = pki.NewCA("bench", time.Now()); err != nil {
		return l, err
	}

	store := state.NewStore()
	setup := state.New(time.Now())
	for i := range imageNodes + 1 {
		setup.Create(statetest.Node(nodeName(i), func(n *warrenv1.Node) {
			n.Facts.Features = []warrenv1.AgentFeature{warrenv1.AgentFeature_AGENT_FEATURE_IMAGES}
			n.Network = &warrenv1.NodeNetwork{Subnet: fmt.Sprintf("127.9.%d.0/24", i)}
		}))
	}
	if _, err := statetest.NewProposer(store).Propose(ctx, setup); err != nil {
		return l, err
	}
	l.sources = imagesources.New(imagesources.Options{
		Store: store, Logger: slog.New(slog.DiscardHandler), Keeps: func(_, _ string) bool { return true },
		Held: func() iter.Seq2[string, *warrenv1.HeldImage] { return func(func(string, *warrenv1.HeldImage) bool) {} },
	})
	for i := range imageNodes + 1 {
		if err := l.addNode(serving, i); err != nil {
			return l, err
		}
	}
	return l, nil
}

func nodeName(i int) string { return fmt.Sprintf("node%d", i) }

func (l *imageLab) addNode(ctx context.Context, i int) error {
	key, err := pki.NewKey()
	if err != nil {
		return err
	}
	cert, err := l.ca.Issue(&key.PublicKey, pki.Identity{Cluster: "bench", Role: warrenv1.Role_ROLE_AGENT, Name: nodeName(i)}, time.Hour, time.Now())
	if err != nil {
		return err
	}
	credentials, err := pki.New(key, cert, [][]byte{l.ca.Certificate.Raw}, nil)
	if err != nil {
		return err
	}
	logger := slog.New(slog.DiscardHandler)
	share := imageshare.New(imageshare.Options{
		Managers: nodeCalls{l, nodeName(i)}, Credentials: pki.NewHolder(credentials), Port: l.port, Logger: logger,
	})
	dir := filepath.Join(l.host.dir, nodeName(i))
	node, err := images.Open(ctx, images.Options{
		Address: l.host.address(), Namespace: nodeName(i), StateDir: filepath.Join(dir, "state"), Share: share, Logger: logger,
	})
	if err != nil {
		return err
	}
	l.nodes = append(l.nodes, node)
	address := loopback(netip.AddrFrom4([4]byte{127, 9, byte(i), 1}))
	l.serving.Go(func() { share.Serve(ctx, node, address) })
	return nil
}

// loopback is the network of a node: an address of this machine.
type loopback netip.Addr

func (a loopback) Addr() (netip.Addr, <-chan struct{}) { return netip.Addr(a), nil }
func (loopback) HasPeer(string) bool                   { return true }

// nodeCalls passes the calls of a node on to the leader's choice of sources.
type nodeCalls struct {
	lab  *imageLab
	node string
}

func (c nodeCalls) LocateImage(ctx context.Context) (imageshare.Call, error) {
	call := &localCall{ctx: ctx, requests: make(chan *warrenv1.LocateImageRequest, 16), answers: make(chan *warrenv1.LocateImageResponse, 16)}
	go func() { _ = c.lab.sources.LocateImage(ctx, c.node, managerSide{call}) }() // until ctx ends
	return call, nil
}

// localCall is a call within this process.
type localCall struct {
	ctx      context.Context
	requests chan *warrenv1.LocateImageRequest
	answers  chan *warrenv1.LocateImageResponse
}

func (c *localCall) Send(m *warrenv1.LocateImageRequest) error { return pass(c.ctx, c.requests, m) }
func (c *localCall) Receive() (*warrenv1.LocateImageResponse, error) {
	return take(c.ctx, c.answers)
}

type managerSide struct{ *localCall }

func (c managerSide) Send(m *warrenv1.LocateImageResponse) error { return pass(c.ctx, c.answers, m) }
func (c managerSide) Receive() (*warrenv1.LocateImageRequest, error) {
	return take(c.ctx, c.requests)
}

func pass[T any](ctx context.Context, to chan<- T, message T) error {
	select {
	case to <- message:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func take[T any](ctx context.Context, from <-chan T) (message T, err error) {
	select {
	case message = <-from:
		return message, nil
	case <-ctx.Done():
		return message, ctx.Err()
	}
}

// push puts an image into the registry. It returns the image's name with the digest.
func (l *imageLab) push(tag string, layers []v1.Layer) (string, error) {
	image, err := mutate.AppendLayers(empty.Image, layers...)
	if err != nil {
		return "", err
	}
	config, err := image.ConfigFile()
	if err != nil {
		return "", err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture = "linux", "amd64"
	if image, err = mutate.ConfigFile(image, config); err != nil {
		return "", err
	}
	reference, err := name.ParseReference(l.address + "/" + tag)
	if err != nil {
		return "", err
	}
	if err := remote.Write(reference, image); err != nil {
		return "", err
	}
	digest, err := image.Digest()
	return reference.Name() + "@" + digest.String(), err
}

// measure returns the time until all nodes from one number up to another have an image.
func (l *imageLab) measure(ctx context.Context, image string, from, to int) (time.Duration, error) {
	begin := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	for _, node := range l.nodes[from:to] {
		group.Go(func() error { return node.Copy(ctx, image, false) })
	}
	err := group.Wait()
	return time.Since(begin), err
}

func (l *imageLab) close() error {
	l.stop()
	var errs []error
	if l.registry != nil {
		errs = append(errs, l.registry.Close())
	}
	l.serving.Wait()
	for _, node := range l.nodes {
		errs = append(errs, node.Close())
	}
	if l.host.containerd != nil {
		errs = append(errs, l.host.containerd.stop())
	}
	return errors.Join(append(errs, os.RemoveAll(l.host.dir))...)
}

// rateLimit is the upload rate of the registry, which all connections share.
type rateLimit struct {
	mu   sync.Mutex
	next time.Time
}

func (r *rateLimit) wait(bytes int) {
	r.mu.Lock()
	if now := time.Now(); r.next.Before(now) {
		r.next = now
	}
	r.next = r.next.Add(time.Duration(bytes) * time.Second / registryRate)
	until := r.next
	r.mu.Unlock()
	time.Sleep(time.Until(until))
}

type limitedWriter struct {
	http.ResponseWriter
	limit *rateLimit
}

func (w limitedWriter) Write(p []byte) (written int, err error) {
	const piece = 16 << 10
	for len(p) > 0 && err == nil {
		n := min(piece, len(p))
		w.limit.wait(n)
		n, err = w.ResponseWriter.Write(p[:n])
		written, p = written+n, p[n:]
	}
	return written, err
}
