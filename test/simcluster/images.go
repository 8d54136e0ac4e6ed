package simcluster

import (
	"context"
	"encoding/json"
	"slices"
	"sync"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/opencontainers/go-digest"

	"github.com/cuemby/warren/internal/agent/images/uploads"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// images keeps the blobs of pushed images in memory. It implements session.Pushes.
type images struct {
	mu      sync.Mutex
	blobs   map[string][]byte
	uploads map[string][]byte
}

func newImages() *images { return &images{blobs: map[string][]byte{}, uploads: map[string][]byte{}} }

func sendBlob(s uploads.Stream, m *warrenv1.BlobData) error {
	return s.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Blob{Blob: m}})
}

// find returns those of the blobs that exist, and the digests of the others.
func (i *images) find(digests []string) (found []*warrenv1.ImageBlob, missing []string) {
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, name := range digests {
		if blob, ok := i.blobs[name]; ok {
			found = append(found, &warrenv1.ImageBlob{Digest: name, SizeBytes: uint64(len(blob))})
		} else {
			missing = append(missing, name)
		}
	}
	return found, missing
}

// Check implements session.Pushes.
func (i *images) Check(_ context.Context, p *warrenv1.CheckBlobsPurpose, s uploads.Stream) error {
	found, _ := i.find(p.GetDigests())
	return s.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Blobs{Blobs: &warrenv1.BlobList{Blobs: found}}})
}

// Read implements session.Pushes.
func (i *images) Read(_ context.Context, p *warrenv1.ReadBlobPurpose, s uploads.Stream) error {
	i.mu.Lock()
	blob, ok := i.blobs[p.GetDigest()]
	i.mu.Unlock()
	if !ok {
		return sendBlob(s, &warrenv1.BlobData{Missing: true, Done: true})
	}
	if err := sendBlob(s, &warrenv1.BlobData{SizeBytes: uint64(len(blob)), Done: p.GetSizeOnly()}); err != nil || p.GetSizeOnly() {
		return err
	}
	return sendBlob(s, &warrenv1.BlobData{Data: blob[min(p.GetOffset(), uint64(len(blob))):], Done: true})
}

// Write implements session.Pushes.
func (i *images) Write(ctx context.Context, p *warrenv1.WriteBlobPurpose, s uploads.Stream) error {
	i.mu.Lock()
	data := i.uploads[p.GetUpload()]
	if p.GetCancel() {
		delete(i.uploads, p.GetUpload())
	}
	i.mu.Unlock()
	ended := p.GetOffsetOnly() || p.GetCancel() || p.Offset != nil && p.GetOffset() != uint64(len(data))
	if err := sendBlob(s, &warrenv1.BlobData{Offset: uint64(len(data)), Done: ended}); err != nil || ended {
		return err
	}
	for done := false; !done; {
		m, err := s.Receive(ctx)
		if err != nil {
			return err
		}
		data, done = append(data, m.GetData()...), m.GetDone()
		i.mu.Lock()
		i.uploads[p.GetUpload()] = data
		i.mu.Unlock()
	}
	end := &warrenv1.BlobData{Offset: uint64(len(data)), Done: true}
	if p.GetDigest() != "" {
		i.mu.Lock()
		delete(i.uploads, p.GetUpload())
		if actual := digest.FromBytes(data).String(); actual == p.GetDigest() {
			i.blobs[actual] = data
		} else {
			end.WrongDigest = actual
		}
		i.mu.Unlock()
	}
	return sendBlob(s, end)
}

// Store implements session.Pushes.
func (i *images) Store(_ context.Context, p *warrenv1.StoreManifestPurpose, s uploads.Stream) error {
	var manifest struct {
		Config    *v1.Descriptor
		Layers    []v1.Descriptor
		Manifests []v1.Descriptor
	}
	if err := json.Unmarshal(p.GetManifest(), &manifest); err != nil {
		return err
	}
	parts := slices.Concat(manifest.Layers, manifest.Manifests)
	if manifest.Config != nil {
		parts = append(parts, *manifest.Config)
	}
	var digests []string
	for _, part := range parts {
		digests = append(digests, part.Digest.String())
	}
	found, missing := i.find(digests)
	result := &warrenv1.StoredManifest{Blobs: found, Missing: missing, Platforms: []string{"linux/amd64"}}
	if len(missing) == 0 {
		i.mu.Lock()
		i.blobs[p.GetDigest()] = p.GetManifest()
		i.mu.Unlock()
		result.Blobs = append(result.Blobs, &warrenv1.ImageBlob{Digest: p.GetDigest(), SizeBytes: uint64(len(p.GetManifest()))})
	}
	return s.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_StoredManifest{StoredManifest: result}})
}
