package imageops

import (
	"context"
	"io"

	"github.com/cuemby/warren/internal/archives/filetree"
	"github.com/cuemby/warren/internal/id"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// ReadFiles writes the blob of sent files to w, for a backup. The caller checks its digest.
func (h *Handler) ReadFiles(ctx context.Context, files *warrenv1.PackedFiles, w io.Writer) error {
	nodes := h.sources(h.Store.Snapshot(), specs.FilesRepository(files.GetStack()), files.GetBlobDigest())
	return firstWith(nodes, func(node *warrenv1.Node) error {
		ask := &warrenv1.ReadBlobPurpose{Digest: files.GetBlobDigest()}
		from, err := h.open(ctx, node, &warrenv1.OpenStream{Purpose: &warrenv1.OpenStream_ReadBlob{ReadBlob: ask}})
		if err != nil {
			return err
		}
		defer from.Close()
		for size := uint64(0); ; {
			m, err := from.Receive(ctx)
			size += uint64(len(m.GetBlob().GetData()))
			switch {
			case size == 0 && (err != nil || m.GetBlob().GetMissing()):
				return errMissing
			case err != nil:
				return sentError{h.streamError(ctx, node, err)}
			case size > files.GetBlobSizeBytes():
				return sentError{refusal.NotPossible("%s has sent more data than the files have", requests.NodeName(node))}
			}
			if _, err := w.Write(m.GetBlob().GetData()); err != nil {
				return sentError{err}
			}
			if m.GetBlob().GetDone() {
				return nil
			}
		}
	})
}

// KeepsFiles reports whether a ready node has the blob of sent files, and will not delete it.
func (h *Handler) KeepsFiles(files *warrenv1.PackedFiles) bool {
	_, digest := filetree.Manifest(files)
	count, _ := h.copies(digest)
	return count.Ready > 0 && hasFiles(h.Store.Snapshot(), files.GetStack(), digest)
}

// WriteFiles uploads the blob of sent files from a backup. KeepFiles must follow.
func (h *Handler) WriteFiles(ctx context.Context, files *warrenv1.PackedFiles, blob io.Reader) error {
	repository := specs.FilesRepository(files.GetStack())
	node, err := h.holder(h.Store.Snapshot(), repository)
	if err != nil {
		return err
	}
	_, err = h.uploadBlob(ctx, &savedBlob{from: blob, start: &warrenv1.UploadStart{
		Repository: repository, Upload: node.GetMeta().GetId() + "." + id.New(),
		Digest: files.GetBlobDigest(), SizeBytes: files.GetBlobSizeBytes(),
	}})
	return err
}

// savedBlob presents a blob of a backup as the upload of a user.
type savedBlob struct {
	start *warrenv1.UploadStart
	from  io.Reader
}

func (b *savedBlob) Receive() (*warrenv1.UploadBlobRequest, error) {
	data, err := io.ReadAll(io.LimitReader(b.from, 256<<10))
	m := &warrenv1.UploadBlobRequest{Start: b.start, Data: data, Done: len(data) == 0}
	b.start = nil
	return m, err
}
