package imageshare

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// oneBlob is a node's store with at most one blob. Its file may be shorter than `size`.
type oneBlob struct {
	content []byte
	size    int
}

type memoryFile struct{ *bytes.Reader }

func (memoryFile) Close() error { return nil }

func (b oneBlob) OpenBlob(context.Context, string) (File, int64, error) {
	if b.content == nil {
		return nil, 0, os.ErrNotExist
	}
	return memoryFile{bytes.NewReader(b.content)}, int64(b.size), nil
}

func (oneBlob) OpenPart(context.Context, string) (File, error) { return nil, os.ErrNotExist }

// scriptedManager sends a node first to the node "source", and after a failure to the registry.
type scriptedManager struct {
	away, pushed bool
	ctx          context.Context
	answers      chan *warrenv1.BlobSource

	mu      sync.Mutex
	reports []string
}

func (m *scriptedManager) LocateImage(ctx context.Context) (Call, error) {
	if m.away {
		return nil, errors.New("no manager answers")
	}
	m.ctx, m.answers = ctx, make(chan *warrenv1.BlobSource, 1)
	return m, nil
}

func (m *scriptedManager) Send(request *warrenv1.LocateImageRequest) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch locate := request.GetLocate(); {
	case request.GetReceived() != nil:
		m.reports = append(m.reports, "received")
	case locate.GetFailure() != warrenv1.BlobFailure_BLOB_FAILURE_UNSPECIFIED:
		m.reports = append(m.reports, fmt.Sprint(locate.GetFailure(), " at ", locate.GetOffset()))
		m.answers <- &warrenv1.BlobSource{Digest: locate.GetDigest(), Pushed: m.pushed}
	case locate != nil:
		m.answers <- &warrenv1.BlobSource{Digest: locate.GetDigest(), NodeId: "source", Address: "127.0.0.1"}
	}
	return nil
}

func (m *scriptedManager) Receive() (*warrenv1.LocateImageResponse, error) {
	select {
	case source := <-m.answers:
		return &warrenv1.LocateImageResponse{Source: source}, nil
	case <-m.ctx.Done():
		return nil, m.ctx.Err()
	}
}

func (m *scriptedManager) wantReports(t *testing.T, want ...string) {
	t.Helper()
	m.mu.Lock()
	defer m.mu.Unlock()
	if !slices.Equal(m.reports, want) {
		t.Errorf("the manager has received %q, want %q", m.reports, want)
	}
}

// beginPull starts the node "source" with these blobs, and the pull of another node.
func beginPull(t *testing.T, blobs Blobs, manager Managers) *Pull {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca, err := pki.NewCA("cluster", time.Now())
	check(err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	check(err)
	node := func(name string) *Share {
		key, err := pki.NewKey()
		check(err)
		cert, err := ca.Issue(&key.PublicKey, pki.Identity{Cluster: "cluster", Role: warrenv1.Role_ROLE_AGENT, Name: name}, time.Hour, time.Now())
		check(err)
		credentials, err := pki.New(key, cert, [][]byte{ca.Certificate.Raw}, nil)
		check(err)
		return New(Options{
			Managers: manager, Credentials: pki.NewHolder(credentials), Logger: slog.New(slog.DiscardHandler),
			Port: uint16(listener.Addr().(*net.TCPAddr).Port),
		})
	}
	source := node("source")
	source.blobs = blobs
	server := source.newServer(t.Context())
	go server.Serve(tls.NewListener(listener, source.Credentials.PeerServerConfig(func(string) bool { return true })))
	t.Cleanup(func() { server.Close() })
	pull := node("puller").Begin(t.Context(), "shop:1", "sha256:0")
	t.Cleanup(pull.End)
	return pull
}

func randomBlob(size int) (content []byte, digest string) {
	content = make([]byte, size)
	rand.Read(content)
	return content, fmt.Sprintf("sha256:%x", sha256.Sum256(content))
}

func TestFetchChangesSourceAfterFailure(t *testing.T) {
	const size = 256 << 10
	blob, digest := randomBlob(size)
	for name, c := range map[string]struct {
		source   oneBlob
		manager  *scriptedManager
		registry bool
		reports  []string
		err      error
	}{
		"node has the blob": {oneBlob{blob, size}, &scriptedManager{}, false, []string{"received"}, nil},
		"no manager":        {oneBlob{blob, size}, &scriptedManager{away: true}, true, nil, nil},
		"node lacks it":     {oneBlob{}, &scriptedManager{}, true, []string{"BLOB_FAILURE_MISSING at 0", "received"}, nil},
		"node sends half": {
			oneBlob{blob[:size/2], size}, &scriptedManager{}, true, []string{"BLOB_FAILURE_INTERRUPTED at 131072", "received"}, nil,
		},
		"pushed and lost": {oneBlob{}, &scriptedManager{pushed: true}, false, nil, ErrLost},
	} {
		t.Run(name, func(t *testing.T) {
			asked := false
			reader, err := beginPull(t, c.source, c.manager).Fetch(t.Context(), digest, size, func(context.Context) (io.ReadCloser, error) {
				asked = true
				return io.NopCloser(bytes.NewReader(blob)), nil
			})
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(reader)
			reader.Close()
			if !errors.Is(err, c.err) || asked != c.registry {
				t.Fatalf("got %v, want %v; the registry was asked: %t", err, c.err, asked)
			}
			if err == nil {
				if !bytes.Equal(got, blob) {
					t.Errorf("got %d bytes that differ from the blob", len(got))
				}
				c.manager.wantReports(t, c.reports...)
			}
		})
	}
}

func TestFetchWithholdsEndOfWrongContent(t *testing.T) {
	_, digest := randomBlob(1000)
	wrong, _ := randomBlob(1000)
	manager := &scriptedManager{}
	reader, err := beginPull(t, oneBlob{wrong, 1000}, manager).Fetch(t.Context(), digest, 1000, nil)
	if err != nil {
		t.Fatal(err)
	}
	got, err := io.ReadAll(reader)
	reader.Close()
	if _, is := errors.AsType[*WrongContentError](err); !is || len(got) == len(wrong) {
		t.Errorf("got %d bytes and the error %v", len(got), err)
	}
	manager.wantReports(t, "BLOB_FAILURE_WRONG_CONTENT at 0")
}

func TestDescribeAsksRegistryAfterWrongContent(t *testing.T) {
	manifest, digest := randomBlob(100)
	manager := &scriptedManager{}
	got, err := beginPull(t, oneBlob{[]byte("wrong"), 5}, manager).Describe(t.Context(), digest, 1000, func(context.Context) ([]byte, error) {
		return manifest, nil
	})
	if err != nil || !bytes.Equal(got, manifest) {
		t.Errorf("got %q, %v", got, err)
	}
	manager.wantReports(t, "BLOB_FAILURE_WRONG_CONTENT at 0", "received")
}

// Old bytes of a blob that arrives are only in containerd's file, and the newest only in memory.
func TestFlowJoinsFileAndMemory(t *testing.T) {
	blob, _ := randomBlob(4 * recentBytes)
	for _, end := range []error{nil, io.ErrUnexpectedEOF} {
		f := newFlow(int64(len(blob)), func(context.Context) (File, error) {
			return memoryFile{bytes.NewReader(blob[:2*recentBytes])}, nil
		})
		for part := range slices.Chunk(blob[:3*recentBytes], copyBytes) {
			f.add(part)
		}
		var got bytes.Buffer
		// The reader calls flush when it has read all bytes that have arrived.
		err := f.copyTo(t.Context(), &got, 10, func() error {
			f.add(blob[3*recentBytes:])
			f.end(end)
			return nil
		})
		if !errors.Is(err, end) || !bytes.Equal(got.Bytes(), blob[10:]) {
			t.Errorf("got %d of %d bytes and the error %v, want %v", got.Len(), len(blob)-10, err, end)
		}
	}
}

func TestOnlyOpenRangesAreServed(t *testing.T) {
	for header, want := range map[string]int64{"": 0, "bytes=7-": 7, "bytes=7-9": -1, "bytes=-7-": -1, "bytes=-7": -1, "7-": -1} {
		if got, err := firstByte(header); (err != nil) != (want < 0) || err == nil && got != want {
			t.Errorf("%q: got %d, %v", header, got, err)
		}
	}
}
