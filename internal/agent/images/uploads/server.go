package uploads

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"

	"github.com/cuemby/warren/internal/agent/images"
	"github.com/cuemby/warren/internal/model/reason"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// messageBytes is the size of a part of a blob in one message.
const messageBytes = 512 << 10

// Stream is the agent's end of a stream.
type Stream interface {
	Send(m *warrenv1.RelayRequest) error
	// Receive fails with the error of ctx when the manager has ended the stream.
	Receive(ctx context.Context) (*warrenv1.RelayResponse, error)
}

// Server serves the streams with blobs.
type Server struct {
	Images *images.Store
}

// Check sends which of the blobs this node has.
func (s *Server) Check(ctx context.Context, p *warrenv1.CheckBlobsPurpose, stream Stream) error {
	found, err := s.Images.HoldBlobs(ctx, p.GetDigests())
	if err != nil {
		return err
	}
	return stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Blobs{Blobs: &warrenv1.BlobList{Blobs: found}}})
}

// Read sends a blob, or a part of it.
func (s *Server) Read(ctx context.Context, p *warrenv1.ReadBlobPurpose, stream Stream) error {
	blob, whole, err := s.Images.OpenBlob(ctx, p.GetDigest())
	if errdefs.IsNotFound(err) {
		return send(stream, &warrenv1.BlobData{Missing: true, Done: true})
	}
	if err != nil {
		return err
	}
	defer blob.Close()
	if err := send(stream, &warrenv1.BlobData{SizeBytes: uint64(whole), Done: p.GetSizeOnly()}); err != nil || p.GetSizeOnly() {
		return err
	}
	size := uint64(whole)
	offset := min(p.GetOffset(), size)
	rest := size - offset
	if p.GetLength() > 0 {
		rest = min(rest, p.GetLength())
	}
	part := io.NewSectionReader(blob, int64(offset), int64(rest))
	buffer := make([]byte, min(messageBytes, max(1, rest)))
	for ctx.Err() == nil {
		n, err := io.ReadFull(part, buffer)
		if n > 0 {
			if err := send(stream, &warrenv1.BlobData{Data: buffer[:n]}); err != nil {
				return err
			}
		}
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return send(stream, &warrenv1.BlobData{Done: true})
		case err != nil:
			return err
		}
	}
	return context.Cause(ctx)
}

func send(stream Stream, m *warrenv1.BlobData) error {
	return stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_Blob{Blob: m}})
}

// Write adds the data that the manager sends to an upload. What has arrived stays if the stream breaks.
func (s *Server) Write(ctx context.Context, p *warrenv1.WriteBlobPurpose, stream Stream) error {
	switch {
	case p.GetCancel():
		if err := s.Images.DeleteUpload(ctx, p.GetUpload()); err != nil {
			return err
		}
		return send(stream, &warrenv1.BlobData{Done: true})
	case p.GetOffsetOnly():
		offset, err := s.Images.UploadOffset(ctx, p.GetUpload())
		if errors.Is(err, images.ErrUploadBusy) {
			return send(stream, &warrenv1.BlobData{Busy: true, Done: true})
		}
		if err != nil {
			return err
		}
		return send(stream, &warrenv1.BlobData{Offset: uint64(offset), Done: true})
	}
	pending, err := s.Images.PendingPushes(ctx)
	if err != nil {
		return err
	}
	if err := s.Images.CheckPushRoom(ctx, p.GetSizeBytes()); err != nil {
		return refuse(stream, 0, err)
	}
	upload, ctx, err := s.Images.OpenUpload(ctx, p.GetUpload())
	if errors.Is(err, images.ErrUploadBusy) {
		return send(stream, &warrenv1.BlobData{Busy: true, Done: true})
	}
	if err != nil {
		return err
	}
	defer upload.Close()
	wrongOffset := p.Offset != nil && p.GetOffset() != uint64(upload.Offset())
	if err := send(stream, &warrenv1.BlobData{Offset: uint64(upload.Offset()), PendingBytes: pending, Done: wrongOffset}); err != nil || wrongOffset {
		return err
	}
	for done := false; !done; {
		m, err := stream.Receive(ctx)
		if err != nil {
			return err
		}
		if _, err := upload.Write(m.GetData()); err != nil {
			return refuse(stream, upload.Offset(), err)
		}
		done = m.GetDone()
	}
	end := &warrenv1.BlobData{Offset: uint64(upload.Offset()), Done: true}
	if p.GetDigest() != "" {
		wrong, err := upload.Commit(ctx, digest.Digest(p.GetDigest()))
		if err != nil {
			return refuse(stream, upload.Offset(), err)
		}
		end.WrongDigest = wrong.String()
	}
	return send(stream, end)
}

// refuse reports that the node has no room for an upload. It returns other errors.
func refuse(stream Stream, offset int64, err error) error {
	if _, full := errors.AsType[*images.NoRoomError](err); full || reason.IsDiskFull(err.Error()) {
		return send(stream, &warrenv1.BlobData{Offset: uint64(offset), Full: explain(err).Error(), Done: true})
	}
	return err
}

// Store stores a manifest.
func (s *Server) Store(ctx context.Context, p *warrenv1.StoreManifestPurpose, stream Stream) error {
	result, err := s.Images.StoreManifest(ctx, p)
	if err != nil {
		return explain(err)
	}
	return stream.Send(&warrenv1.RelayRequest{Data: &warrenv1.RelayRequest_StoredManifest{StoredManifest: result}})
}

// explain adds a remedy to the error of a full disk.
func explain(err error) error {
	if reason.IsDiskFull(err.Error()) {
		return fmt.Errorf("the disk for images is full: free space there, for example with `warrenctl system prune`, and push again: %w", err)
	}
	return err
}
