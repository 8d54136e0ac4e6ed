package registryapi_test

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/opencontainers/go-digest"

	. "github.com/cuemby/warren/internal/manager/api/apitest"
	"github.com/cuemby/warren/internal/trust/tokens"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestPushAndPullImageWithClientCertificateOrToken(t *testing.T) {
	r, _ := ServePushes(t)
	olga := r.User(warrenv1.Role_ROLE_OPERATOR, "olga")
	token, err := tokens.NewImageToken(olga, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	access := map[string][]remote.Option{
		"certificate": {remote.WithTransport(r.OverTLS(olga).Transport)},
		"token":       {remote.WithTransport(r.OverTLS(nil).Transport), remote.WithAuth(&authn.Basic{Username: "olga", Password: token})},
	}
	for with, options := range access {
		options = append(options, remote.WithJobs(1))
		tag, err := name.NewTag(r.Addr + "/team/shop:" + with)
		if err != nil {
			t.Fatal(err)
		}
		image := RandomImage(t, 3<<20, 10)
		if err := remote.Write(tag, image, options...); err != nil {
			t.Fatalf("%s: %v", with, err)
		}
		back, err := remote.Image(tag, options...)
		if err != nil {
			t.Fatalf("%s: %v", with, err)
		}
		sent, _ := image.Digest()
		if got, _ := back.Digest(); got != sent {
			t.Errorf("%s: got the digest %s, want %s", with, got, sent)
		}
		layers, err := back.Layers()
		if err != nil || len(layers) != 2 {
			t.Fatalf("%s: got %d layers, %v", with, len(layers), err)
		}
		data, err := layers[0].Compressed()
		if err != nil {
			t.Fatal(err)
		}
		if n, err := io.Copy(io.Discard, data); n != 3<<20 || err != nil { // the client checks the digest
			t.Errorf("%s: got %d bytes, %v", with, n, err)
		}
		stored := r.Store.Snapshot().Image("docker.io/team/shop:" + with)
		if stored.GetDigest() != sent.String() || stored.GetPushedBy() != "olga" || stored.GetSizeBytes() < 3<<20 || len(stored.GetBlobs()) != 4 {
			t.Errorf("%s: the state has %v", with, stored)
		}
	}
	repository, _ := name.NewRepository(r.Addr + "/team/shop")
	if tags, err := remote.List(repository, access["token"]...); err != nil || strings.Join(tags, " ") != "certificate token" {
		t.Errorf("got the tags %v, %v", tags, err)
	}
	if !strings.Contains(r.Audit.String(), `"rpc":"ImageService/PushManifest"`) {
		t.Errorf("the audit log lacks the push:\n%s", r.Audit.String())
	}
}

func TestPushRefusedWithoutRights(t *testing.T) {
	r, _ := ServePushes(t)
	image := RandomImage(t, 10)
	tag, _ := name.NewTag(r.Addr + "/shop:1")
	olga, old := r.User(warrenv1.Role_ROLE_OPERATOR, "olga"), time.Now().Add(-time.Minute)
	expired, _ := tokens.NewImageToken(olga, old)
	valid, _ := tokens.NewImageToken(olga, time.Now().Add(time.Hour))
	gone := r.User(warrenv1.Role_ROLE_OPERATOR, "gone")
	removed, _ := tokens.NewImageToken(gone, time.Now().Add(time.Hour))
	r.User(warrenv1.Role_ROLE_OPERATOR, "gone") // another key: the first one is no longer valid
	for _, c := range []struct{ user, password, want string }{
		{"", "", "log in with"}, {"olga", "secret", "is not a token"}, {"olga", expired, "has expired"}, {"root", valid, "belongs to olga"},
	} {
		response, text := r.Send(r.OverTLS(nil), http.MethodGet, "/v2/", nil, "Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(c.user+":"+c.password)))
		if response.StatusCode != http.StatusUnauthorized || response.Header.Get("Www-Authenticate") == "" || !strings.Contains(text, c.want) {
			t.Errorf("got %d %s, want %q", response.StatusCode, text, c.want)
		}
	}
	for name, options := range map[string][]remote.Option{
		"no login":     {remote.WithTransport(r.OverTLS(nil).Transport)},
		"removed user": {remote.WithTransport(r.OverTLS(nil).Transport), remote.WithAuth(&authn.Basic{Username: "gone", Password: removed})},
	} {
		if err := remote.Write(tag, image, options...); err == nil || !strings.Contains(err.Error(), "401") {
			t.Errorf("%s: got %v", name, err)
		}
	}
	viewer := remote.WithTransport(r.OverTLS(r.User(warrenv1.Role_ROLE_VIEWER, "vera")).Transport)
	if err := remote.Write(tag, image, viewer); err == nil || !strings.Contains(err.Error(), "DENIED: viewer vera may not") {
		t.Errorf("viewer: got %v", err)
	}
}

func TestInterruptedUploadContinuesWithinLayer(t *testing.T) {
	r, node := ServePushes(t)
	client := r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga"))
	data := make([]byte, 4<<20)
	_, _ = rand.Read(data)
	sum := digest.FromBytes(data).String()
	node.BreakAfter = 2 << 20

	first, _ := r.Send(client, http.MethodPost, "/v2/shop/blobs/uploads/?expect="+sum, nil)
	if first.StatusCode != http.StatusAccepted || first.Header.Get("Range") != "" {
		t.Fatalf("got %d %v for a new upload", first.StatusCode, first.Header)
	}
	if broken, text := r.Send(client, http.MethodPatch, first.Header.Get("Location"), data); broken.StatusCode != http.StatusServiceUnavailable {
		t.Fatalf("got %d %s while the node was lost", broken.StatusCode, text)
	}
	again, _ := r.Send(client, http.MethodPost, "/v2/shop/blobs/uploads/?expect="+sum, nil)
	if want := fmt.Sprint("0-", 2<<20-1); again.Header.Get("Range") != want || again.Header.Get("Location") != first.Header.Get("Location") {
		t.Fatalf("got %v, want the range %s and the same location", again.Header, want)
	}
	if early, _ := r.Send(client, http.MethodPatch, again.Header.Get("Location"), data[:5], "Content-Range", "0-4"); early.StatusCode != http.StatusRequestedRangeNotSatisfiable {
		t.Errorf("got %d for data that is stored already", early.StatusCode)
	}
	rest, text := r.Send(client, http.MethodPut, again.Header.Get("Location")+"?digest="+sum, data[2<<20:], "Content-Range", fmt.Sprintf("%d-%d", 2<<20, len(data)-1))
	if rest.StatusCode != http.StatusCreated || rest.Header.Get("Docker-Content-Digest") != sum || !bytes.Equal(node.Blobs[sum], data) {
		t.Errorf("got %d %s", rest.StatusCode, text)
	}
	if head, _ := r.Send(client, http.MethodHead, "/v2/shop/blobs/"+sum, nil); head.StatusCode != http.StatusOK || head.ContentLength != int64(len(data)) {
		t.Errorf("got %d, %d bytes", head.StatusCode, head.ContentLength)
	}
	if part, text := r.Send(client, http.MethodGet, "/v2/shop/blobs/"+sum, nil, "Range", "bytes=4194300-"); part.StatusCode != http.StatusPartialContent || text != string(data[4194300:]) {
		t.Errorf("got %d with %d bytes for a range", part.StatusCode, len(text))
	}
}

func TestWrongPushesRefused(t *testing.T) {
	r, _ := ServePushes(t)
	client := r.OverTLS(r.User(warrenv1.Role_ROLE_OPERATOR, "olga"))
	const other = "sha256:0000000000000000000000000000000000000000000000000000000000000000"
	manifest := fmt.Appendf(nil, `{"schemaVersion":2,"config":{"digest":%q},"layers":[]}`, other)
	for _, c := range []struct {
		method, path string
		status       int
		want         string
	}{
		{http.MethodPost, "/v2/shop/blobs/uploads/?digest=" + other, http.StatusBadRequest, "DIGEST_INVALID"},
		{http.MethodPost, "/v2/shop/blobs/uploads/?digest=none", http.StatusBadRequest, "DIGEST_INVALID"},
		{http.MethodPost, "/v2/Shop/blobs/uploads/", http.StatusBadRequest, "NAME_INVALID"},
		{http.MethodPatch, "/v2/shop/blobs/uploads/none", http.StatusNotFound, "BLOB_UPLOAD_UNKNOWN"},
		{http.MethodPut, "/v2/shop/manifests/1", http.StatusBadRequest, "MANIFEST_BLOB_UNKNOWN"},
		{http.MethodPut, "/v2/shop/manifests/" + other, http.StatusBadRequest, "MANIFEST_INVALID"},
		{http.MethodGet, "/v2/shop/manifests/1", http.StatusNotFound, "MANIFEST_UNKNOWN"},
		{http.MethodGet, "/v2/shop/blobs/" + other, http.StatusNotFound, "BLOB_UNKNOWN"},
		{http.MethodGet, "/v2/shop/tags/list", http.StatusNotFound, "NAME_UNKNOWN"},
		{http.MethodGet, "/v2/shop", http.StatusNotFound, "no such path"},
		{http.MethodPost, "/v2/shop/manifests/1", http.StatusMethodNotAllowed, "UNSUPPORTED"},
	} {
		response, text := r.Send(client, c.method, c.path, manifest, "Content-Type", "application/vnd.oci.image.manifest.v1+json")
		if response.StatusCode != c.status || !strings.Contains(text, c.want) {
			t.Errorf("%s %s: got %d %s, want %d %s", c.method, c.path, response.StatusCode, text, c.status, c.want)
		}
	}
}
