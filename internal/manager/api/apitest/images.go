package apitest

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"sync"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/opencontainers/go-digest"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/rpc/flowcontrol"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// BlobNode is an agent that keeps pushed blobs in memory.
type BlobNode struct {
	Mu      sync.Mutex
	Blobs   map[string][]byte
	Uploads map[string][]byte
	// BreakAfter is the number of bytes after which the connection of the next upload breaks; 0 means never.
	BreakAfter int
	// Room is the size of the largest upload for which there is room; 0 means that all have room.
	Room uint64
}

// NewBlobNode returns an agent without blobs.
func NewBlobNode() *BlobNode {
	return &BlobNode{Blobs: map[string][]byte{}, Uploads: map[string][]byte{}}
}

func (n *BlobNode) write(p *warrenv1.WriteBlobPurpose, stream AgentStream, send func(*warrenv1.BlobData)) {
	stored := uint64(len(n.Uploads[p.GetUpload()]))
	wrong := p.Offset != nil && p.GetOffset() != stored
	if n.Room > 0 && p.GetSizeBytes() > n.Room {
		send(&warrenv1.BlobData{Full: "the disk has no room: free space there", Done: true})
		return
	}
	allowed := flowcontrol.NewReceiver(1 << 20)
	_ = stream.Send(&warrenv1.RelayRequest{ReceiveLimit: allowed.Limit()})
	send(&warrenv1.BlobData{Offset: stored, Done: p.GetOffsetOnly() || p.GetCancel() || wrong})
	if p.GetCancel() {
		delete(n.Uploads, p.GetUpload())
	}
	if p.GetOffsetOnly() || p.GetCancel() || wrong {
		return
	}
	for done := false; !done; {
		m, err := stream.Receive()
		if err != nil {
			return
		}
		_ = stream.Send(&warrenv1.RelayRequest{ReceiveLimit: allowed.Use(proto.Size(m))})
		n.Uploads[p.GetUpload()] = append(n.Uploads[p.GetUpload()], m.GetData()...)
		if limit := n.BreakAfter; limit > 0 && len(n.Uploads[p.GetUpload()]) >= limit {
			n.BreakAfter = 0
			return
		}
		if n.Room > 0 && uint64(len(n.Uploads[p.GetUpload()])) > n.Room {
			send(&warrenv1.BlobData{Full: "the disk has become full: free space there", Done: true})
			return
		}
		done = m.GetDone()
	}
	data, end := n.Uploads[p.GetUpload()], &warrenv1.BlobData{Done: true}
	end.Offset = uint64(len(data))
	if p.GetDigest() != "" {
		delete(n.Uploads, p.GetUpload())
		if actual := digest.FromBytes(data).String(); actual == p.GetDigest() {
			n.Blobs[actual] = data
		} else {
			end.WrongDigest = actual
		}
	}
	send(end)
}

func (n *BlobNode) store(p *warrenv1.StoreManifestPurpose, stream AgentStream) {
	result := &warrenv1.StoredManifest{Platforms: []string{"linux/amd64"}, Blobs: []*warrenv1.ImageBlob{{Digest: p.GetDigest(), SizeBytes: uint64(len(p.GetManifest()))}}}
	n.addParts(p.GetManifest(), result)
	if len(result.GetMissing()) == 0 {
		n.Blobs[p.GetDigest()] = p.GetManifest()
	}
	_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_StoredManifest{StoredManifest: result}})
}

// addParts adds the blobs to which a manifest or an index refers.
func (n *BlobNode) addParts(manifest []byte, result *warrenv1.StoredManifest) {
	var content struct {
		Config            *v1.Descriptor
		Layers, Manifests []v1.Descriptor
	}
	_ = json.Unmarshal(manifest, &content)
	parts := slices.Concat(content.Layers, content.Manifests)
	if content.Config != nil {
		parts = append(parts, *content.Config)
	}
	for _, part := range parts {
		if blob, ok := n.Blobs[part.Digest.String()]; ok {
			result.Blobs = append(result.Blobs, &warrenv1.ImageBlob{Digest: part.Digest.String(), SizeBytes: uint64(len(blob))})
			if part.MediaType.IsImage() {
				n.addParts(blob, result)
			}
		} else {
			result.Missing = append(result.Missing, part.Digest.String())
		}
	}
}

// ServePushes returns an API with one node that keeps pushed images.
func ServePushes(t *testing.T) (*TLSServer, *BlobNode) {
	t.Helper()
	r, node := ServeTLS(t, NodeWithSubnet(FirstNode, "n1", 1)), NewBlobNode()
	r.Agent(FirstNode, "n1", node.Serve)
	return r, node
}

// RandomImage returns an image with layers of random data of these sizes.
func RandomImage(t *testing.T, sizes ...int) v1.Image {
	t.Helper()
	image := empty.Image
	for _, size := range sizes {
		data := make([]byte, size)
		_, _ = rand.Read(data)
		var err error
		if image, err = mutate.AppendLayers(image, static.NewLayer(data, types.OCIUncompressedLayer)); err != nil {
			t.Fatal(err)
		}
	}
	return image
}

// registryAnswer is a response without its body.
type registryAnswer struct {
	StatusCode    int
	Header        http.Header
	ContentLength int64
}

// Serve answers a stream that the manager has requested.
func (n *BlobNode) Serve(ask *warrenv1.OpenStream, stream AgentStream) {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	send := func(m *warrenv1.BlobData) {
		_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Blob{Blob: m}})
	}
	switch purpose := ask.GetPurpose().(type) {
	case *warrenv1.OpenStream_CheckBlobs:
		found := &warrenv1.BlobList{}
		for _, d := range purpose.CheckBlobs.GetDigests() {
			if blob, ok := n.Blobs[d]; ok {
				found.Blobs = append(found.Blobs, &warrenv1.ImageBlob{Digest: d, SizeBytes: uint64(len(blob))})
			}
		}
		_ = stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Blobs{Blobs: found}})
	case *warrenv1.OpenStream_ReadBlob:
		blob, ok := n.Blobs[purpose.ReadBlob.GetDigest()]
		send(&warrenv1.BlobData{SizeBytes: uint64(len(blob)), Missing: !ok, Done: !ok})
		if ok {
			for part := range slices.Chunk(blob[purpose.ReadBlob.GetOffset():], 256<<10) {
				send(&warrenv1.BlobData{Data: part})
			}
			send(&warrenv1.BlobData{Done: true})
		}
	case *warrenv1.OpenStream_WriteBlob:
		n.write(purpose.WriteBlob, stream, send)
	case *warrenv1.OpenStream_StoreManifest:
		n.store(purpose.StoreManifest, stream)
	}
}

// Send makes a request to the registry, and returns the response and its body.
func (r *TLSServer) Send(client *http.Client, method, path string, body []byte, headers ...string) (registryAnswer, string) {
	r.T.Helper()
	request, err := http.NewRequestWithContext(r.T.Context(), method, r.URL()+path, bytes.NewReader(body))
	if err != nil {
		r.T.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		request.Header.Set(headers[i], headers[i+1])
	}
	response, err := client.Do(request)
	if err != nil {
		r.T.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return registryAnswer{response.StatusCode, response.Header, response.ContentLength}, string(text)
}
