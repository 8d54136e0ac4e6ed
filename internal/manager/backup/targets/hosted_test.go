package targets

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestBucketInHostNameIfServerRequiresIt(t *testing.T) {
	var refused atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "backups.s3.test" {
			refused.Add(1)
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, "<Error><Code>SecondLevelDomainForbidden</Code></Error>")
			return
		}
		if r.URL.Path == "/" {
			_, _ = io.WriteString(w, "<ListBucketResult></ListBucketResult>")
			return
		}
		http.ServeContent(w, r, "", time.Now(), strings.NewReader(r.URL.Path))
	}))
	defer server.Close()
	b := connect3(t, "http://s3.test", "backups", s3Region, s3Password)
	defer b.Close()
	b.transport.Proxy = nil
	b.transport.DialContext = func(ctx context.Context, network, _ string) (net.Conn, error) { // resolves no name
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	if _, err := b.List(t.Context(), ""); err != nil { // each run does this first
		t.Fatal(err)
	}
	stored, err := b.Read(t.Context(), "nightly")
	if err != nil {
		t.Fatal(err)
	}
	defer stored.Close()
	if path, err := io.ReadAll(stored); err != nil || string(path) != "/shop/nightly" {
		t.Errorf("the server received the path %q, %v", path, err)
	}
	if refused.Load() != 1 {
		t.Errorf("the server refused %d requests, want only the first", refused.Load())
	}
}

func TestDefaultServerOfRegion(t *testing.T) {
	for region, want := range map[string]string{
		"": "s3.us-east-1.amazonaws.com", "eu-central-1": "s3.eu-central-1.amazonaws.com",
		"cn-north-1": "s3.cn-north-1.amazonaws.com.cn", "eusc-de-east-1": "s3.eusc-de-east-1.amazonaws.eu",
	} {
		b, err := newBucket("backups", "", &warrenv1.S3Settings{Region: region}, specs.S3Credentials{AccessKeyID: "id", SecretAccessKey: "key"})
		if err != nil || b.client.EndpointURL().Host != want {
			t.Errorf("%s: got %v, %v", region, b.client.EndpointURL(), err)
		}
	}
}
