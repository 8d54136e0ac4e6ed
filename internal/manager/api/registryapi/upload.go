package registryapi

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// messageBytes is the size of a part of a blob in one message.
const messageBytes = 512 << 10

// startUpload starts an upload: section "Pushing blobs". The parameter `expect` is Warren's own: it names the
// digest of the blob before its data is sent. If an earlier upload of this blob was interrupted, the
// header Range of the response says how much of it is stored, and the client continues there.
func (h *Handler) startUpload(w http.ResponseWriter, r *http.Request, t target) error {
	query := r.URL.Query()
	if mount := query.Get("mount"); mount != "" { // section "Mounting a blob from another repository"
		found, err := h.images.CheckBlobs(r.Context(), &warrenv1.CheckBlobsRequest{Repository: t.repository, Digests: []string{mount}})
		if err != nil {
			return explain(err, codeNameUnknown, codeNameInvalid)
		}
		if len(found.GetBlobs()) > 0 {
			return created(w, t.location("blobs", mount), mount)
		}
	}
	upload, err := h.images.GetUpload(r.Context(), &warrenv1.GetUploadRequest{Repository: t.repository, Digest: query.Get("expect")})
	if err != nil {
		return explain(err, codeNameUnknown, codeNameInvalid)
	}
	t.reference = upload.GetUpload()
	if query.Get("digest") != "" { // section "Single POST"
		return h.completeUpload(w, r, t)
	}
	if upload.GetOffset() > 0 {
		w.Header().Set("Range", rangeOf(upload.GetOffset()))
	}
	accepted(w, t, http.StatusAccepted)
	return nil
}

func accepted(w http.ResponseWriter, t target, status int) {
	w.Header().Set("Location", t.location("blobs/uploads", t.reference))
	w.Header().Set("Docker-Upload-Uuid", t.reference)
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(status)
}

func created(w http.ResponseWriter, location, digest string) error {
	w.Header().Set("Location", location)
	w.Header().Set("Docker-Content-Digest", digest)
	w.Header().Set("Content-Length", "0")
	w.WriteHeader(http.StatusCreated)
	return nil
}

// rangeOf returns the value of the header Range for an upload with this many bytes. The range includes its
// last byte.
func rangeOf(offset uint64) string { return fmt.Sprint("0-", max(offset, 1)-1) }

// getUpload answers how much of a blob is stored: section "Pushing a blob in chunks".
func (h *Handler) getUpload(w http.ResponseWriter, r *http.Request, t target) error {
	upload, err := h.images.GetUpload(r.Context(), &warrenv1.GetUploadRequest{Repository: t.repository, Upload: t.reference})
	if err != nil {
		return explain(err, codeUploadUnknown, codeUploadInvalid)
	}
	w.Header().Set("Range", rangeOf(upload.GetOffset()))
	accepted(w, t, http.StatusNoContent)
	return nil
}

func (h *Handler) cancelUpload(w http.ResponseWriter, r *http.Request, t target) error {
	stream, err := h.images.UploadBlob(r.Context())
	if err == nil {
		_ = stream.Send(&warrenv1.UploadBlobRequest{Start: &warrenv1.UploadStart{Repository: t.repository, Upload: t.reference, Cancel: true}})
		_, err = stream.CloseAndReceive() // also returns the error of Send
	}
	if err != nil {
		return explain(err, codeUploadUnknown, codeUploadInvalid)
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// completeUpload receives the last data of a blob, which may be empty, and stores the blob.
func (h *Handler) completeUpload(w http.ResponseWriter, r *http.Request, t target) error {
	digest := r.URL.Query().Get("digest")
	if !isDigest(digest) {
		return problem(http.StatusBadRequest, codeDigestInvalid, "the parameter digest is %q, and not a digest such as sha256:…", digest)
	}
	return h.upload(w, r, t, digest)
}

// upload passes the body of a request to an upload. With a digest, the blob is complete afterwards.
func (h *Handler) upload(w http.ResponseWriter, r *http.Request, t target, digest string) error {
	start := &warrenv1.UploadStart{Repository: t.repository, Upload: t.reference, Digest: digest}
	if r.ContentLength > 0 { // else it is not known, or there is no data
		start.SizeBytes = uint64(r.ContentLength)
	}
	if text := r.Header.Get("Content-Range"); text != "" {
		first, _, _ := strings.Cut(strings.TrimPrefix(text, "bytes "), "-")
		offset, err := strconv.ParseUint(first, 10, 63)
		if err != nil {
			return problem(http.StatusRequestedRangeNotSatisfiable, codeUploadInvalid, "the header Content-Range is %q, and not a range such as 0-1023", text)
		}
		start.Offset = &offset
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	stream, err := h.images.UploadBlob(ctx)
	if err != nil {
		return explain(err, codeUploadUnknown, codeDigestInvalid)
	}
	if err := send(r.Body, start, stream.Send); err != nil && !errors.Is(err, io.EOF) {
		cancel() // the client has gone. What has arrived stays, and it can continue.
		_, _ = stream.CloseAndReceive()
		return problem(http.StatusBadRequest, codeUploadInvalid, "the data is incomplete: %v", err)
	}
	stored, err := stream.CloseAndReceive()
	if err != nil {
		return explain(err, codeUploadUnknown, codeDigestInvalid)
	}
	if digest != "" {
		return created(w, t.location("blobs", digest), digest)
	}
	w.Header().Set("Range", rangeOf(stored.GetOffset()))
	accepted(w, t, http.StatusAccepted)
	return nil
}

// send passes data to a call. It returns io.EOF if the call has ended early: its result says why.
func send(data io.Reader, start *warrenv1.UploadStart, pass func(*warrenv1.UploadBlobRequest) error) error {
	if err := pass(&warrenv1.UploadBlobRequest{Start: start}); err != nil {
		return io.EOF
	}
	buffer := make([]byte, messageBytes)
	for {
		n, err := fill(data, buffer)
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("read the request: %w", err)
		}
		if pass(&warrenv1.UploadBlobRequest{Data: buffer[:n], Done: err != nil}) != nil || err != nil {
			return io.EOF
		}
	}
}

// fill reads until the buffer is full. Unlike io.ReadFull, it returns io.EOF only at the regular end of the
// data: if a client disconnects, its request ends with io.ErrUnexpectedEOF.
func fill(from io.Reader, buffer []byte) (n int, err error) {
	for n < len(buffer) && err == nil {
		var more int
		more, err = from.Read(buffer[n:])
		n += more
	}
	return n, err
}
