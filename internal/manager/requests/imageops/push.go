package imageops

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// repositoryOf returns the full name of a repository.
func repositoryOf(name string) (string, error) {
	if full := specs.ImageRepository(name); full != "" {
		return full, nil
	}
	return "", refusal.InvalidField("repository", "is not the name of an image without its tag, such as shop or registry.example:5000/team/app")
}

func checkDigest(text string) error {
	if _, err := digest.Parse(text); err != nil {
		return refusal.InvalidField("digest", fmt.Sprintf("%q is not a digest, such as sha256:…: %v", text, err))
	}
	return nil
}

// checkPush returns an error if no images can be pushed now.
func checkPush(s state.Snapshot) error {
	return admission.CheckFormatFor(s, &warrenv1.Image{})
}

// CheckBlobs implements warrenv1connect.ImageServiceHandler.
func (h *Handler) CheckBlobs(ctx context.Context, req *warrenv1.CheckBlobsRequest) (*warrenv1.CheckBlobsResponse, error) {
	repository, err := repositoryOf(req.GetRepository())
	if err != nil {
		return nil, err
	}
	s := h.Store.Snapshot()
	if err := checkPush(s); err != nil {
		return nil, err
	}
	node, err := h.holder(s, repository)
	if err != nil {
		return nil, err
	}
	readable := h.readable(ctx, s)
	digests := slices.DeleteFunc(slices.Clone(req.GetDigests()), func(digest string) bool {
		return checkDigest(digest) != nil || !readable(digest)
	})
	found, err := h.checkNode(ctx, node, repository, digests...)
	if err != nil {
		return nil, err
	}
	here := map[string]bool{}
	for _, blob := range found {
		here[blob.GetDigest()] = true
	}
	for _, digest := range digests {
		if !here[digest] {
			found = append(found, h.checkElsewhere(ctx, s, repository, digest, node)...)
		}
	}
	return &warrenv1.CheckBlobsResponse{Blobs: found}, nil
}

// GetUpload implements warrenv1connect.ImageServiceHandler.
func (h *Handler) GetUpload(ctx context.Context, req *warrenv1.GetUploadRequest) (*warrenv1.GetUploadResponse, error) {
	repository, err := repositoryOf(req.GetRepository())
	if err != nil {
		return nil, err
	}
	s := h.Store.Snapshot()
	if err := checkPush(s); err != nil {
		return nil, err
	}
	upload := req.GetUpload()
	if upload == "" {
		node, err := h.holder(s, repository)
		if err != nil {
			return nil, err
		}
		if req.GetDigest() == "" {
			return &warrenv1.GetUploadResponse{Upload: newUpload(node, "")}, nil
		}
		if err := checkDigest(req.GetDigest()); err != nil {
			return nil, err
		}
		upload = newUpload(node, req.GetDigest())
	}
	node, name, err := uploadNode(s, stackOf(ctx, s, repository), upload)
	if err != nil {
		return nil, err
	}
	answer, err := h.ask(ctx, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_WriteBlob{
		WriteBlob: &warrenv1.WriteBlobPurpose{Repository: repository, Upload: name, OffsetOnly: true},
	}})
	if err != nil {
		return nil, err
	}
	if answer.GetBlob().GetBusy() { // another user pushes the same layer
		if req.GetUpload() != "" {
			return nil, errBusy
		}
		return &warrenv1.GetUploadResponse{Upload: newUpload(node, "")}, nil
	}
	return &warrenv1.GetUploadResponse{Upload: upload, Offset: answer.GetBlob().GetOffset()}, nil
}

var errBusy = refusal.Errorf(refusal.Away, "another connection sends data of this upload now: try again")

// UploadBlob implements warrenv1connect.ImageServiceHandler.
func (h *Handler) UploadBlob(ctx context.Context, stream warrenv1connect.ImageServiceUploadBlobServerStream) (*warrenv1.UploadBlobResponse, error) {
	return h.uploadBlob(ctx, stream)
}

func (h *Handler) uploadBlob(ctx context.Context, stream userStream) (*warrenv1.UploadBlobResponse, error) {
	first, err := stream.Receive()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	start := first.GetStart()
	if start == nil {
		return nil, refusal.Errorf(refusal.Mistake, "the first message must contain the field start")
	}
	repository, err := repositoryOf(start.GetRepository())
	if err == nil && start.GetDigest() != "" {
		err = checkDigest(start.GetDigest())
	}
	if err != nil {
		return nil, err
	}
	s := h.Store.Snapshot()
	if err := checkPush(s); err != nil {
		return nil, err
	}
	u := upload{Handler: h, snapshot: s, stack: stackOf(ctx, s, repository), purpose: &warrenv1.WriteBlobPurpose{
		Repository: repository, Offset: start.Offset, Digest: start.GetDigest(), Cancel: start.GetCancel(), SizeBytes: start.GetSizeBytes(),
	}}
	if u.node, u.purpose.Upload, err = uploadNode(s, u.stack, start.GetUpload()); err != nil {
		return nil, err
	}
	end, err := u.write(ctx, first, stream)
	if err != nil {
		if u.exceeded.Load() && u.stack != "" {
			u.discard(ctx)
		}
		return nil, err
	}
	if err := u.finish(ctx, end); err != nil {
		return nil, err
	}
	return &warrenv1.UploadBlobResponse{Offset: end.GetOffset()}, nil
}

// nodeFull returns the error for an upload for which the disk of the node has no room.
func nodeFull(node *warrenv1.Node, answer *warrenv1.BlobData) error {
	return refusal.Errorf(refusal.Full, "%s: %s", requests.NodeName(node), answer.GetFull())
}
