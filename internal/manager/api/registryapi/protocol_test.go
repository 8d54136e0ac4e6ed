package registryapi_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
)

const layerText = "0123456789"

// shopRegistry is a registry whose repository shop has one image with the tags a, b and c.
type shopRegistry struct {
	*TLSServer
	client          *http.Client
	layer, manifest digest.Digest
}

func serveShop(t *testing.T) shopRegistry {
	t.Helper()
	server, _ := ServePushes(t)
	r := shopRegistry{TLSServer: server, client: server.OverTLS(server.User(AdminRole, "ann")), layer: digest.FromString(layerText)}
	for _, blob := range []string{"{}", layerText} {
		r.want(http.StatusCreated, http.MethodPost, "/v2/shop/blobs/uploads/?digest="+digest.FromString(blob).String(), blob)
	}
	manifest := fmt.Sprintf(`{"schemaVersion":2,"mediaType":%q,"config":{"mediaType":%q,"digest":%q,"size":2},`+
		`"layers":[{"mediaType":%q,"digest":%q,"size":10}]}`,
		ocispec.MediaTypeImageManifest, ocispec.MediaTypeImageConfig, digest.FromString("{}"), ocispec.MediaTypeImageLayer, r.layer)
	r.manifest = digest.FromString(manifest)
	for _, tag := range []string{"b", "c", "a"} {
		r.want(http.StatusCreated, http.MethodPut, "/v2/shop/manifests/"+tag, manifest, "Content-Type", ocispec.MediaTypeImageManifest)
	}
	return r
}

// want makes a request, and fails the test unless the response has the status.
func (r shopRegistry) want(status int, method, path, body string, headers ...string) (http.Header, string) {
	r.T.Helper()
	answer, text := r.Send(r.client, method, path, []byte(body), headers...)
	if answer.StatusCode != status {
		r.T.Fatalf("%s %s: got %d %s, want %d", method, path, answer.StatusCode, text, status)
	}
	return answer.Header, strings.TrimSpace(text)
}

func TestBlobRangeContinuesDownload(t *testing.T) {
	r := serveShop(t)
	path := "/v2/shop/blobs/" + r.layer.String()
	header, body := r.want(http.StatusPartialContent, http.MethodGet, path, "", "Range", "bytes=4-")
	if got := header.Get("Content-Range"); body != "456789" || got != "bytes 4-9/10" {
		t.Errorf("got %q with the range %q", body, got)
	}
	header, _ = r.want(http.StatusRequestedRangeNotSatisfiable, http.MethodGet, path, "", "Range", "bytes=10-")
	if got := header.Get("Content-Range"); got != "bytes */10" {
		t.Errorf("got the range %q after the end", got)
	}
}

func TestTagsListedInPages(t *testing.T) {
	r := serveShop(t)
	header, body := r.want(http.StatusOK, http.MethodGet, "/v2/shop/tags/list?n=2", "")
	if body != `{"name":"shop","tags":["a","b"]}` {
		t.Errorf("got the first page %s", body)
	}
	next, _, _ := strings.Cut(strings.TrimPrefix(header.Get("Link"), "<"), ">")
	if header, body = r.want(http.StatusOK, http.MethodGet, next, ""); body != `{"name":"shop","tags":["c"]}` || header.Get("Link") != "" {
		t.Errorf("got the last page %s with the link %q", body, header.Get("Link"))
	}
	if _, body = r.want(http.StatusOK, http.MethodGet, "/v2/_catalog", ""); body != `{"repositories":["shop"]}` {
		t.Errorf("got the catalog %s", body)
	}
}

func TestDeleteManifestByTagOrDigest(t *testing.T) {
	r := serveShop(t)
	r.want(http.StatusAccepted, http.MethodDelete, "/v2/shop/manifests/a", "")
	r.want(http.StatusNotFound, http.MethodGet, "/v2/shop/manifests/a", "")
	header, _ := r.want(http.StatusOK, http.MethodHead, "/v2/shop/manifests/b", "")
	if got := header.Get("Docker-Content-Digest"); got != r.manifest.String() {
		t.Errorf("got the digest %s, want %s", got, r.manifest)
	}
	r.want(http.StatusAccepted, http.MethodDelete, "/v2/shop/manifests/"+r.manifest.String(), "")
	r.want(http.StatusNotFound, http.MethodGet, "/v2/shop/tags/list", "")
}

func TestErrorsHaveCodesOfSpecification(t *testing.T) {
	r := serveShop(t)
	other := digest.FromString("other").String()
	for _, c := range []struct {
		method, path string
		status       int
		code         string
	}{
		{http.MethodGet, "/v2/shop/nothing", http.StatusNotFound, "NAME_INVALID"},
		{http.MethodGet, "/v2/shop/blobs/latest", http.StatusBadRequest, "DIGEST_INVALID"},
		{http.MethodGet, "/v2/shop/blobs/" + other, http.StatusNotFound, "BLOB_UNKNOWN"},
		{http.MethodGet, "/v2/shop/manifests/z", http.StatusNotFound, "MANIFEST_UNKNOWN"},
		{http.MethodGet, "/v2/shop/manifests/a?ns=registry.example", http.StatusNotFound, "MANIFEST_UNKNOWN"},
		{http.MethodDelete, "/v2/shop/manifests/" + other, http.StatusNotFound, "MANIFEST_UNKNOWN"},
		{http.MethodGet, "/v2/blog/tags/list", http.StatusNotFound, "NAME_UNKNOWN"},
		{http.MethodGet, "/v2/shop/referrers/" + other, http.StatusNotFound, "UNSUPPORTED"},
		{http.MethodDelete, "/v2/shop/blobs/" + other, http.StatusMethodNotAllowed, "UNSUPPORTED"},
	} {
		if _, body := r.want(c.status, c.method, c.path, ""); !strings.Contains(body, `"code":"`+c.code+`"`) {
			t.Errorf("%s %s: got %s, want the code %s", c.method, c.path, body, c.code)
		}
	}
}
