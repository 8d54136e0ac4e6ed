package imagepush

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/cuemby/warren/internal/texts"
)

// maxAnswer limits how much of a manifest, a configuration or an error is read.
const maxAnswer = 8 << 20

// Error is a refusal of the managers.
type Error struct {
	Status int
	Text   string
}

// Error implements error.
func (e *Error) Error() string { return e.Text }

// status returns the HTTP status of a refusal, or 0.
func status(err error) int {
	if refused, ok := errors.AsType[*Error](err); ok {
		return refused.Status
	}
	return 0
}

// repository makes requests about the images with one name.
type repository struct {
	http *http.Client
	base *url.URL
	name string // such as shop or ghcr.io/acme/shop
}

// url returns the address of a part of the repository.
func (r *repository) url(parts ...string) *url.URL {
	return r.base.JoinPath(append([]string{"v2", r.name}, parts...)...)
}

// do sends a request. It returns *Error if the status is not one of the wanted ones.
func (r *repository) do(ctx context.Context, method string, to *url.URL, body io.Reader, header http.Header, want ...int) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, to.String(), body)
	if err != nil {
		return nil, err
	}
	maps.Copy(req.Header, header)
	if length := header.Get("Content-Length"); length != "" {
		if _, err := fmt.Sscan(length, &req.ContentLength); err != nil {
			return nil, err
		}
	}
	res, err := r.http.Do(req)
	if err != nil {
		if wrapped, ok := errors.AsType[*url.Error](err); ok { // it adds only the address that the client made up
			err = wrapped.Err
		}
		return nil, err
	}
	if slices.Contains(want, res.StatusCode) {
		return res, nil
	}
	defer res.Body.Close()
	return nil, refusal(res)
}

// refusal returns the text of an answer that is an error. The specification defines the form ("Error
// codes").
func refusal(res *http.Response) *Error {
	content, _ := io.ReadAll(io.LimitReader(res.Body, maxAnswer)) // the status is enough
	var said struct {
		Errors []struct{ Code, Message string }
	}
	refused := &Error{Status: res.StatusCode}
	if json.Unmarshal(content, &said) == nil {
		var all []string
		for _, e := range said.Errors {
			if text := strings.TrimSpace(e.Message); text != "" {
				all = append(all, text)
			} else {
				all = append(all, e.Code)
			}
		}
		refused.Text = strings.Join(all, "; ")
	}
	if refused.Text == "" {
		refused.Text = "the manager answered " + res.Status
		if text := strings.TrimSpace(string(content)); text != "" {
			refused.Text += ": " + texts.Shorten(text, 200)
		}
	}
	return refused
}

// read sends a GET request, and returns the type and the content of the answer. The content is nil if there
// is no such object.
func (r *repository) read(ctx context.Context, to *url.URL, header http.Header) (mediaType string, content []byte, err error) {
	res, err := r.do(ctx, http.MethodGet, to, http.NoBody, header, http.StatusOK)
	if status(err) == http.StatusNotFound {
		return "", nil, nil
	}
	if err != nil {
		return "", nil, err
	}
	defer res.Body.Close()
	content, err = io.ReadAll(io.LimitReader(res.Body, maxAnswer))
	return res.Header.Get("Content-Type"), content, err
}

// manifest is a manifest or an index that the cluster has.
type manifest struct {
	v1.Descriptor
	content []byte
}

// manifest returns the manifest of a tag or a digest, or nil if there is none.
func (r *repository) manifest(ctx context.Context, reference string) (*manifest, error) {
	mediaType, content, err := r.read(ctx, r.url("manifests", reference), http.Header{"Accept": {
		string(types.OCIImageIndex), string(types.OCIManifestSchema1), string(types.DockerManifestList), string(types.DockerManifestSchema2),
	}})
	if content == nil || err != nil {
		return nil, err
	}
	digest, size, err := v1.SHA256(bytes.NewReader(content))
	return &manifest{v1.Descriptor{MediaType: types.MediaType(mediaType), Digest: digest, Size: size}, content}, err
}

// tags returns the tags of the repository.
func (r *repository) tags(ctx context.Context) ([]string, error) {
	_, content, err := r.read(ctx, r.url("tags", "list"), nil)
	if content == nil || err != nil {
		return nil, err
	}
	var list struct{ Tags []string }
	return list.Tags, json.Unmarshal(content, &list)
}

// has reports whether the repository has a blob.
func (r *repository) has(ctx context.Context, digest v1.Hash) (bool, error) {
	res, err := r.do(ctx, http.MethodHead, r.url("blobs", digest.String()), http.NoBody, nil, http.StatusOK)
	if status(err) == http.StatusNotFound {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, res.Body.Close()
}

// mount adds a blob of another repository. It reports whether this succeeded.
func (r *repository) mount(ctx context.Context, digest v1.Hash, from string) (bool, error) {
	to := r.url("blobs", "uploads", "/")
	to.RawQuery = url.Values{"mount": {digest.String()}, "from": {from}}.Encode()
	res, err := r.do(ctx, http.MethodPost, to, http.NoBody, nil, http.StatusCreated, http.StatusAccepted)
	if err != nil {
		return false, err
	}
	if res.StatusCode == http.StatusCreated {
		return true, res.Body.Close()
	}
	// The registry has started an upload instead.
	location, err := r.location(res)
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return false, err
	}
	if res, err := r.do(ctx, http.MethodDelete, location, http.NoBody, nil, http.StatusNoContent, http.StatusAccepted, http.StatusOK); err == nil {
		_ = res.Body.Close()
	}
	return false, nil
}

// location returns the address for the next request of an upload. Any manager can receive it, so the
// host in it has no meaning.
func (r *repository) location(res *http.Response) (*url.URL, error) {
	to, err := url.Parse(res.Header.Get("Location"))
	if err != nil || to.Path == "" {
		return nil, fmt.Errorf("the manager answered without a valid location: %q", res.Header.Get("Location"))
	}
	to.Scheme, to.Host = r.base.Scheme, r.base.Host
	return to, nil
}

// put writes a manifest under a tag or its digest.
func (r *repository) put(ctx context.Context, reference string, d v1.Descriptor, content []byte) error {
	res, err := r.do(ctx, http.MethodPut, r.url("manifests", reference), bytes.NewReader(content), http.Header{"Content-Type": {string(d.MediaType)}}, http.StatusCreated)
	if err != nil {
		return err
	}
	return res.Body.Close()
}
