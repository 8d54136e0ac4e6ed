package registryapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/distribution/reference"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cuemby/warren/internal/rpc"
	"github.com/cuemby/warren/internal/trust/access"
	"github.com/cuemby/warren/internal/trust/caller"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// maxManifestBytes is the largest manifest that the managers accept.
const maxManifestBytes = 4_000_000

var rules = sync.OnceValue(access.NewRules)

// ranges matches the ranges that clients use to continue an interrupted download.
var ranges = regexp.MustCompile(`^bytes=([0-9]{1,18})-([0-9]{0,18})$`)

// getBlob sends a blob: section "Pulling blobs".
func (h *Handler) getBlob(w http.ResponseWriter, r *http.Request, t target) error {
	if !isDigest(t.reference) {
		return problem(http.StatusBadRequest, codeDigestInvalid, "%q is not a digest, such as sha256:…", t.reference)
	}
	header := w.Header()
	header.Set("Docker-Content-Digest", t.reference)
	header.Set("Content-Type", "application/octet-stream")
	if r.Method == http.MethodHead { // section "Checking if content exists in the registry": clients do this before they push
		found, err := h.images.CheckBlobs(r.Context(), &warrenv1.CheckBlobsRequest{Repository: t.repository, Digests: []string{t.reference}})
		if err != nil {
			return explain(err, codeBlobUnknown, codeNameInvalid)
		}
		if len(found.GetBlobs()) == 0 {
			return problem(http.StatusNotFound, codeBlobUnknown, "the blob was not pushed")
		}
		header.Set("Content-Length", strconv.FormatUint(found.GetBlobs()[0].GetSizeBytes(), 10))
		return nil
	}
	request := &warrenv1.ReadBlobRequest{Repository: t.repository, Reference: t.reference}
	part := ranges.FindStringSubmatch(r.Header.Get("Range"))
	if part != nil {
		first, _ := strconv.ParseUint(part[1], 10, 63)
		request.Offset = first
		if last, err := strconv.ParseUint(part[2], 10, 63); err == nil && last >= first {
			request.Length = last - first + 1
		}
	}
	stream, err := h.images.ReadBlob(r.Context(), request)
	if err != nil {
		return explain(err, codeBlobUnknown, codeNameInvalid)
	}
	defer stream.Close()
	started := false
	for m, err := range rpc.Messages(stream) {
		if err != nil && started {
			panic(http.ErrAbortHandler) // so that the client notices that data is missing
		}
		if err != nil {
			return explain(err, codeBlobUnknown, codeNameInvalid)
		}
		if !started {
			started = true
			size, length := m.GetBlob().GetSizeBytes(), m.GetBlob().GetSizeBytes()
			if part != nil {
				if request.GetOffset() >= size {
					header.Set("Content-Range", fmt.Sprint("bytes */", size))
					return problem(http.StatusRequestedRangeNotSatisfiable, codeBlobUnknown, "the blob has only %d bytes", size)
				}
				length = min(size-request.GetOffset(), cmp.Or(request.GetLength(), size))
				header.Set("Content-Range", fmt.Sprintf("bytes %d-%d/%d", request.GetOffset(), request.GetOffset()+length-1, size))
			}
			header.Set("Accept-Ranges", "bytes")
			header.Set("Content-Length", strconv.FormatUint(length, 10))
			if part != nil {
				w.WriteHeader(http.StatusPartialContent)
			}
		}
		if _, err := w.Write(m.GetData()); err != nil {
			return nil // the client has gone
		}
	}
	return nil
}

// readManifest returns a manifest with its digest and type.
func (h *Handler) readManifest(r *http.Request, t target) (manifest []byte, digest, mediaType string, err error) {
	stream, err := h.images.ReadBlob(r.Context(), &warrenv1.ReadBlobRequest{Repository: t.repository, Reference: t.reference, Length: maxManifestBytes})
	if err != nil {
		return nil, "", "", err
	}
	defer stream.Close()
	for m, err := range rpc.Messages(stream) {
		if err != nil {
			return nil, "", "", err
		}
		if m.GetBlob() != nil {
			digest, mediaType = m.GetBlob().GetDigest(), m.GetMediaType()
		}
		manifest = append(manifest, m.GetData()...)
	}
	if mediaType == "" {
		mediaType = typeOf(manifest)
	}
	return manifest, digest, mediaType, nil
}

// typeOf returns the type of a manifest that belongs to an index, or an empty string if the blob is no
// manifest.
func typeOf(manifest []byte) string {
	var content struct {
		MediaType string
		Manifests json.RawMessage
		Config    json.RawMessage
	}
	switch err := json.Unmarshal(manifest, &content); {
	case err != nil:
		return ""
	case content.Manifests != nil:
		return cmp.Or(content.MediaType, ocispec.MediaTypeImageIndex)
	case content.Config != nil:
		return cmp.Or(content.MediaType, ocispec.MediaTypeImageManifest)
	}
	return ""
}

// getManifest sends a manifest: section "Pulling manifests".
func (h *Handler) getManifest(w http.ResponseWriter, r *http.Request, t target) error {
	manifest, digest, mediaType, err := h.readManifest(r, t)
	if err != nil {
		return explain(err, codeNoManifest, codeNameInvalid)
	}
	if mediaType == "" {
		return problem(http.StatusNotFound, codeNoManifest, "%s is not a manifest", t.reference)
	}
	w.Header().Set("Docker-Content-Digest", digest)
	w.Header().Set("Content-Type", mediaType)
	w.Header().Set("Content-Length", strconv.Itoa(len(manifest)))
	if r.Method == http.MethodGet {
		_, _ = w.Write(manifest) // the client has gone
	}
	return nil
}

// putManifest stores a manifest, whose blobs the client has pushed before: section "Pushing manifests".
func (h *Handler) putManifest(w http.ResponseWriter, r *http.Request, t target) error {
	// The call checks the rights too, but only after the manifest was read.
	if err := rules().Check(caller.From(r.Context()), warrenv1connect.ImageServicePushManifestProcedure); err != nil {
		return explain(err, codeManifest, codeManifest)
	}
	manifest, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxManifestBytes))
	if large := new(http.MaxBytesError); errors.As(err, &large) {
		return problem(http.StatusRequestEntityTooLarge, codeManifest, "the manifest is larger than %d MB", maxManifestBytes/1_000_000)
	}
	if err != nil {
		return problem(http.StatusBadRequest, codeManifest, "read the request: %v", err)
	}
	mediaType, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	request := &warrenv1.PushManifestRequest{Repository: t.repository, MediaType: strings.TrimSpace(mediaType), Manifest: manifest}
	if isDigest(t.reference) {
		request.Digest = t.reference
	} else {
		request.Tag = t.reference
	}
	stored, err := h.images.PushManifest(r.Context(), request)
	if err != nil {
		failed := new(failure)
		if err = explain(err, codeIncomplete, codeManifest); errors.As(err, &failed) && failed.code == codeIncomplete {
			failed.status = http.StatusBadRequest
		}
		return err
	}
	return created(w, t.location("manifests", stored.GetDigest()), stored.GetDigest())
}

// deleteManifest deletes the name of an image, or all names of the repository with this digest: section
// "Deleting manifests".
func (h *Handler) deleteManifest(w http.ResponseWriter, r *http.Request, t target) error {
	names := []string{t.repository + ":" + t.reference}
	if isDigest(t.reference) {
		names = nil
		images, err := h.list(r, t.repository)
		if err != nil {
			return explain(err, codeNameUnknown, codeNameInvalid)
		}
		for _, image := range images {
			if image.GetDigest() == t.reference {
				names = append(names, image.GetMeta().GetId())
			}
		}
		if len(names) == 0 {
			return problem(http.StatusNotFound, codeNoManifest, "no image has the digest %s", t.reference)
		}
	}
	for _, name := range names {
		if _, err := h.images.DeleteImage(r.Context(), &warrenv1.DeleteImageRequest{Name: name}); err != nil {
			return explain(err, codeNoManifest, codeNameInvalid)
		}
	}
	w.WriteHeader(http.StatusAccepted)
	return nil
}

// list returns all pushed images, or those of a repository.
func (h *Handler) list(r *http.Request, repository string) (images []*warrenv1.Image, err error) {
	request := &warrenv1.ListImagesRequest{Repository: repository}
	for {
		page, err := h.images.ListImages(r.Context(), request)
		if err != nil {
			return nil, err
		}
		for _, e := range page.GetImages() {
			images = append(images, e.GetImage())
		}
		if request.PageToken = page.GetNextPageToken(); request.GetPageToken() == "" {
			return images, nil
		}
	}
}

// listTags answers with the tags of a repository: section "Listing Tags".
func (h *Handler) listTags(w http.ResponseWriter, r *http.Request, t target) error {
	images, err := h.list(r, t.repository)
	if err != nil {
		return explain(err, codeNameUnknown, codeNameInvalid)
	}
	if len(images) == 0 {
		return problem(http.StatusNotFound, codeNameUnknown, "nobody has pushed an image with this name")
	}
	tags := make([]string, 0, len(images))
	for _, image := range images {
		name := image.GetMeta().GetId()
		tags = append(tags, name[strings.LastIndexByte(name, ':')+1:])
	}
	return sendNames(w, r, t.location("tags", "list"), map[string]any{"name": t.path}, "tags", tags)
}

// catalog answers with the names of all repositories.
func (h *Handler) catalog(w http.ResponseWriter, r *http.Request) error {
	images, err := h.list(r, "")
	if err != nil {
		return explain(err, codeNameUnknown, codeNameInvalid)
	}
	names := []string{}
	for _, image := range images {
		if named, err := reference.ParseNormalizedNamed(image.GetMeta().GetId()); err == nil {
			names = append(names, reference.FamiliarName(named))
		}
	}
	return sendNames(w, r, "/v2/_catalog", map[string]any{}, "repositories", names)
}

// sendNames sends a list of names, or the page of it that the client wants.
func sendNames(w http.ResponseWriter, r *http.Request, path string, answer map[string]any, key string, names []string) error {
	slices.Sort(names)
	names = slices.Compact(names)
	query := r.URL.Query()
	if last := query.Get("last"); last != "" {
		names = slices.DeleteFunc(names, func(name string) bool { return name <= last })
	}
	if size, err := strconv.Atoi(query.Get("n")); err == nil && size >= 0 && size < len(names) {
		names = names[:size]
		if size > 0 {
			query.Set("last", names[size-1])
			w.Header().Set("Link", fmt.Sprintf(`<%s?%s>; rel="next"`, path, query.Encode()))
		}
	}
	answer[key] = names
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(answer) // the client has gone
	return nil
}
