package targets

import (
	"bytes"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// If a bucket uses Object Lock, Amazon's S3 refuses uploads without a header that contains a
// checksum (https://docs.aws.amazon.com/AmazonS3/latest/API/API_PutObject.html). The server of the
// other tests accepts such uploads.
func TestUploadToBucketWithObjectLock(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		sum := md5.Sum(body)
		switch {
		case r.Method == http.MethodPut && r.Header.Get("Content-Md5") != base64.StdEncoding.EncodeToString(sum[:]):
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, "<Error><Code>InvalidRequest</Code><Message>Content-MD5 is required</Message></Error>")
		case r.Method == http.MethodPost && r.URL.Query().Has("uploads"):
			_, _ = io.WriteString(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
		case r.Method == http.MethodPost:
			_, _ = io.WriteString(w, completed)
		}
	}))
	defer server.Close()
	b := connect3(t, server.URL, "backups", s3Region, s3Password)
	defer b.Close()
	for _, size := range []int{1, minPart + 1} {
		if err := b.upload(t.Context(), "nightly", bytes.NewReader(make([]byte, size)), func() int64 { return 0 }); err != nil {
			t.Errorf("%d bytes: %v", size, err)
		}
	}
}

// The credentials may delete files, but not their versions. The file is hidden, and the user learns
// why its space is not free.
func TestDeletedFileNeedsSpaceInBucketWithVersioning(t *testing.T) {
	hidden := false
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPut:
			w.Header().Set("X-Amz-Version-Id", "v1")
		case r.Method == http.MethodDelete && !r.URL.Query().Has("versionId"):
			hidden = true
			w.WriteHeader(http.StatusNoContent)
		default:
			w.WriteHeader(http.StatusForbidden)
			_, _ = io.WriteString(w, "<Error><Code>AccessDenied</Code></Error>")
		}
	}))
	defer server.Close()
	b := connect3(t, server.URL, "backups", s3Region, s3Password)
	defer b.Close()
	if err := b.upload(t.Context(), "nightly", bytes.NewReader([]byte("new")), nil); err != nil {
		t.Fatal(err)
	}
	if err := b.Remove(t.Context(), File{Name: "old"}); !errors.Is(err, ErrHidden) || !hidden {
		t.Errorf("got %v, hidden: %t", err, hidden)
	}
}
