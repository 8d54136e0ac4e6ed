package stackops

import (
	"context"

	"github.com/cuemby/warren/internal/archives/filetree"
	"github.com/cuemby/warren/internal/manager/rules/admission"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// uploadFiles stores the content of a file or a folder for the next deploy. The value is a PackedFiles.
func (h *Handler) uploadFiles(ctx context.Context, name string, value []byte) (*warrenv1.UploadStackValueResponse, error) {
	if err := admission.CheckFormatFor(h.Store.Snapshot(), &warrenv1.SecretSpec{Kind: specs.FilesKind}); err != nil {
		return nil, err
	}
	packed, err := filetree.Parse(value)
	if err != nil {
		return nil, refusal.InvalidField("value", err.Error())
	}
	store := func(checkSpace func(state.Snapshot, *state.Transaction) error) error {
		v := newStackValue(0, value)
		v.files = &filesValue{checkSpace: checkSpace} // without a digest, so that only the same bytes count as uploaded
		return h.upload(ctx, specs.SecretID(specs.FilesKind, name), v)
	}
	if packed.GetBlobDigest() == "" {
		return &warrenv1.UploadStackValueResponse{}, store(nil)
	}
	return h.Blobs.KeepFiles(ctx, packed, store)
}
