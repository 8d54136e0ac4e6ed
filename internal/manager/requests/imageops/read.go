package imageops

import (
	"context"

	"github.com/opencontainers/go-digest"

	"github.com/cuemby/warren/internal/manager/rules/refusal"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// ReadBlob implements warrenv1connect.ImageServiceHandler.
func (h *Handler) ReadBlob(ctx context.Context, req *warrenv1.ReadBlobRequest, stream warrenv1connect.ImageServiceReadBlobServerStream) error {
	repository, err := repositoryOf(req.GetRepository())
	if err != nil {
		return err
	}
	s := h.Store.Snapshot()
	name, mediaType := req.GetReference(), ""
	if _, err := digest.Parse(name); err != nil {
		image := s.Image(repository + ":" + name)
		if image == nil || !visible(ctx, s, image) {
			return refusal.NotFound("nobody has pushed %s:%s: list the pushed images with `warrenctl image ls`", repository, name)
		}
		name, mediaType = image.GetDigest(), image.GetMediaType()
	} else {
		for image := range s.ImagesIn(repository) {
			if image.GetDigest() == name {
				mediaType = image.GetMediaType()
			}
		}
	}
	if !h.readable(ctx, s)(name) {
		return errMissing
	}
	return firstWith(h.sources(s, repository, name), func(node *warrenv1.Node) error {
		from, err := h.open(ctx, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_ReadBlob{ReadBlob: &warrenv1.ReadBlobPurpose{
			Digest: name, Offset: req.GetOffset(), Length: req.GetLength(), SizeOnly: req.GetSizeOnly(),
		}}})
		if err != nil {
			return err
		}
		defer from.Close()
		m, err := from.Receive(ctx)
		if err != nil {
			return h.streamError(ctx, node, err)
		}
		if m.GetBlob().GetMissing() {
			return errMissing
		}
		first := &warrenv1.ReadBlobResponse{Blob: &warrenv1.ImageBlob{Digest: name, SizeBytes: m.GetBlob().GetSizeBytes()}, MediaType: mediaType, Done: m.GetBlob().GetDone()}
		if err := stream.Send(first); err != nil {
			return sentError{err}
		}
		for !m.GetBlob().GetDone() {
			if m, err = from.Receive(ctx); err != nil {
				return sentError{h.streamError(ctx, node, err)}
			}
			if err := stream.Send(&warrenv1.ReadBlobResponse{Data: m.GetBlob().GetData(), Done: m.GetBlob().GetDone()}); err != nil {
				return sentError{err}
			}
		}
		return nil
	})
}
