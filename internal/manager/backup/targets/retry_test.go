package targets

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// completed is the answer of a server that has completed an upload.
const completed = "<CompleteMultipartUploadResult><Bucket>backups</Bucket></CompleteMultipartUploadResult>"

func TestUploadRetriedAfterTemporaryError(t *testing.T) {
	for name, c := range map[string]struct {
		method string // of the request that fails once
		fail   http.HandlerFunc
		retry  string // the answer to the next request
	}{
		"stalled part": {http.MethodPut, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(http.StatusBadRequest)
			_, _ = io.WriteString(w, "<Error><Code>RequestTimeout</Code></Error>")
		}, ""},
		// The server sends the status 200 before it has completed the upload. See
		// https://docs.aws.amazon.com/AmazonS3/latest/API/API_CompleteMultipartUpload.html.
		"error after status 200": {http.MethodPost, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = io.WriteString(w, "  \n<Error><Code>InternalError</Code></Error>")
		}, completed},
		// The server completes the upload, but its answer is lost. When the request is repeated, the
		// server does not know the upload any more.
		"lost answer": {http.MethodPost, func(http.ResponseWriter, *http.Request) {
			panic(http.ErrAbortHandler) // closes the connection
		}, "<Error><Code>NoSuchUpload</Code></Error>"},
	} {
		t.Run(name, func(t *testing.T) {
			var requests atomic.Int32 // of the method that fails
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				_, _ = io.Copy(io.Discard, r.Body)
				switch {
				case r.Method == http.MethodGet:
					http.ServeContent(w, r, "", time.Now(), strings.NewReader("stored"))
				case r.URL.Query().Has("uploads"):
					_, _ = io.WriteString(w, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>")
				case r.Method == c.method && requests.Add(1) == 1:
					c.fail(w, r)
				case r.Method == c.method:
					if strings.Contains(c.retry, "NoSuchUpload") {
						w.WriteHeader(http.StatusNotFound)
					}
					_, _ = io.WriteString(w, c.retry)
				case r.Method == http.MethodPost:
					_, _ = io.WriteString(w, completed)
				}
			}))
			defer server.Close()
			b := connect3(t, server.URL, "backups", s3Region, s3Password)
			defer b.Close()
			checked := false
			err := b.Write(t.Context(), "large", bytes.NewReader(make([]byte, minPart+1)), func() int64 { return 0 }, func(stored io.Reader) error {
				checked = true
				_, err := io.Copy(io.Discard, stored)
				return err
			})
			if err != nil || !checked || requests.Load() < 2 {
				t.Errorf("got %v, checked: %v, after %d requests", err, checked, requests.Load())
			}
		})
	}
}
