package imageops

import (
	"context"
	"crypto/rand"
	"errors"

	"github.com/cuemby/warren/internal/manager/dispatch/imagesources"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// Users often push an index whose parts exist already, as `docker manifest push` and `docker buildx
// imagetools create` do. The parts can have other names, and so they can be on other nodes than the one that
// receives the index. Clients then send nothing, because CheckBlobs has reported the parts. So PushManifest
// copies them.

// checkElsewhere returns a blob if a node has reported it that is not the one in `except`. The node keeps the
// blob for a day, so that PushManifest can copy it.
func (h *Handler) checkElsewhere(ctx context.Context, s state.Snapshot, repository, blob string, except *warrenv1.Node) []*warrenv1.ImageBlob {
	if h.Held == nil {
		return nil
	}
	has := imagesources.Holders(h.Held(), blob)
	for _, node := range h.holders(s, repository) {
		if node == except || !has[node.GetMeta().GetId()] {
			continue
		}
		if found, err := h.checkNode(ctx, node, repository, blob); err == nil && len(found) > 0 {
			return found
		}
		return nil // the user can send the blob
	}
	return nil
}

// checkNode returns those of the blobs that a node has.
func (h *Handler) checkNode(ctx context.Context, node *warrenv1.Node, repository string, blobs ...string) ([]*warrenv1.ImageBlob, error) {
	answer, err := h.ask(ctx, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_CheckBlobs{
		CheckBlobs: &warrenv1.CheckBlobsPurpose{Repository: repository, Digests: blobs},
	}})
	return answer.GetBlobs().GetBlobs(), err
}

// storeManifest stores a manifest on a node, and copies the blobs to it that only other nodes have. A copied
// manifest can refer to further blobs. Blobs that the caller may not read count as missing.
func (h *Handler) storeManifest(ctx context.Context, s state.Snapshot, node *warrenv1.Node, manifest *warrenv1.StoreManifestPurpose) (*warrenv1.StoredManifest, error) {
	copied, readable := map[string]bool{}, h.readable(ctx, s)
	incomplete := func(blob string) error {
		return refusal.Errorf(refusal.Missing, "the image is incomplete: %s does not have %s: push again", requests.NodeName(node), blob)
	}
	for {
		answer, err := h.ask(ctx, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_StoreManifest{StoreManifest: manifest}})
		if err != nil {
			return nil, err
		}
		stored := answer.GetStoredManifest()
		for _, blob := range stored.GetBlobs() {
			if !readable(blob.GetDigest()) {
				return nil, incomplete(blob.GetDigest())
			}
		}
		if len(stored.GetMissing()) == 0 {
			return stored, nil
		}
		for _, blob := range stored.GetMissing() {
			err := errMissing
			if !copied[blob] && readable(blob) {
				err = h.copyBlob(ctx, s, manifest.GetRepository(), blob, node)
			}
			if errors.Is(err, errMissing) {
				return nil, incomplete(blob)
			}
			if err != nil {
				return nil, err
			}
			copied[blob] = true
		}
	}
}

// copyBlob copies a blob to a node. It returns errMissing if no other node has the blob.
func (h *Handler) copyBlob(ctx context.Context, s state.Snapshot, repository, blob string, to *warrenv1.Node) error {
	return firstWith(h.sources(s, repository, blob), func(node *warrenv1.Node) error {
		if node == to {
			return errMissing
		}
		from, err := h.open(ctx, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_ReadBlob{ReadBlob: &warrenv1.ReadBlobPurpose{Digest: blob}}})
		if err != nil {
			return err
		}
		defer from.Close()
		part, err := from.Receive(ctx)
		if err != nil {
			return h.streamError(ctx, node, err)
		}
		if part.GetBlob().GetMissing() {
			return errMissing
		}
		upload, err := h.open(ctx, to, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_WriteBlob{
			WriteBlob: &warrenv1.WriteBlobPurpose{Repository: repository, Upload: "copy-" + rand.Text(), Digest: blob, SizeBytes: part.GetBlob().GetSizeBytes()},
		}})
		if err != nil {
			return sentError{err}
		}
		defer upload.Close()
		begin, err := upload.Receive(ctx)
		if err != nil {
			return sentError{h.streamError(ctx, to, err)}
		}
		if begin.GetBlob().GetFull() != "" {
			return sentError{nodeFull(to, begin.GetBlob())}
		}
		// If the node's disk becomes full, the node answers early and reads no more. Send would then block
		// forever if nothing received the answer.
		var end *warrenv1.RelayRequest
		received := make(chan error, 1)
		go func() {
			var err error
			end, err = upload.Receive(ctx)
			received <- err
		}()
		for !part.GetBlob().GetDone() {
			if part, err = from.Receive(ctx); err != nil {
				return h.streamError(ctx, node, err)
			}
			if upload.Send(ctx, &warrenv1.RelayResponse{Data: part.GetBlob().GetData(), Done: part.GetBlob().GetDone()}) != nil {
				break // Receive returns the reason
			}
		}
		if err := <-received; err != nil {
			return sentError{h.streamError(ctx, to, err)}
		}
		if end.GetBlob().GetFull() != "" {
			return sentError{nodeFull(to, end.GetBlob())}
		}
		if end.GetBlob().GetWrongDigest() != "" { // the disk of the node is damaged
			return errMissing
		}
		return nil
	})
}
