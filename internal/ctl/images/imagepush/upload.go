package imagepush

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/cuemby/warren/internal/ctl/images/localimage"
)

const (
	// patience is how long an upload is retried without any progress. It is longer than an election, and
	// than the time until a node that has failed counts as down.
	patience = 30 * time.Second
	// The pause between two tries doubles from firstPause up to lastPause.
	firstPause = 100 * time.Millisecond
	lastPause  = 5 * time.Second
)

// upload sends a blob. After an interruption, it continues where the cluster has stopped receiving. The
// function `report` receives two numbers of bytes: by how much the blob is more complete than at the last
// call, and how many bytes were sent for this.
func (r *repository) upload(ctx context.Context, blob localimage.Blob, report func(progress, sent int64)) error {
	var most, counted int64 // the most that the cluster had, and the progress that was reported
	since, pause := time.Now(), firstPause
	var location *url.URL // nil before the upload has started
	for {
		var from int64
		var err error
		refused := false
		if location != nil {
			if location, from, err = r.resume(ctx, location); location == nil {
				// The upload may be complete, although the answer was lost.
				if has, _ := r.has(ctx, blob.Digest); has {
					report(blob.Size-counted, 0)
					return nil
				}
			}
		}
		if location == nil {
			location, from, err = r.begin(ctx, blob.Digest)
			refused = status(err) == http.StatusNotFound // no upload was started that could be lost
		}
		if err == nil && location == nil { // the cluster has the blob
			report(blob.Size-counted, 0)
			return nil
		}
		if err == nil {
			if from > blob.Size {
				from = 0
			}
			report(from-counted, 0)
			counted = from
			if from > most {
				most, since, pause = from, time.Now(), firstPause
			}
			err = r.send(ctx, location, blob, from, func(n int64) {
				counted += n
				report(n, n)
			})
		}
		if err == nil || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if refused || !transient(err) || time.Since(since) > patience {
			return err
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		}
		pause = min(2*pause, lastPause)
	}
}

// contentError means that the content of a blob cannot be read on this machine.
type contentError struct{ error }

// Unwrap returns the cause.
func (e contentError) Unwrap() error { return e.error }

// transient reports whether the same upload may succeed a moment later.
func transient(err error) bool {
	if _, local := errors.AsType[contentError](err); local {
		return false
	}
	switch code := status(err); code {
	case 0: // the connection broke
		return true
	case http.StatusNotFound, http.StatusRequestedRangeNotSatisfiable: // the node that received the upload has changed
		return true
	case http.StatusRequestTimeout, http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		return true
	}
	return false
}

// begin starts or resumes an upload. It returns the address to which the content must be sent, and the
// offset. The address is nil if the cluster has the blob.
//
// The parameter `expect` is an extension of the managers: they resume an earlier upload of the same
// digest. Other registries ignore it.
func (r *repository) begin(ctx context.Context, digest v1.Hash) (location *url.URL, from int64, err error) {
	to := r.url("blobs", "uploads", "/")
	to.RawQuery = url.Values{"expect": {digest.String()}}.Encode()
	res, err := r.do(ctx, http.MethodPost, to, http.NoBody, nil, http.StatusAccepted, http.StatusCreated)
	if err != nil {
		return nil, 0, err
	}
	defer res.Body.Close()
	if res.StatusCode == http.StatusCreated {
		return nil, 0, nil
	}
	location, err = r.location(res)
	return location, received(res), err
}

// resume returns the state of an interrupted upload. If the address is nil, the upload no longer exists. A
// manager may need some seconds to notice that the earlier connection broke, and refuses other ones until
// then.
func (r *repository) resume(ctx context.Context, upload *url.URL) (location *url.URL, from int64, err error) {
	res, err := r.do(ctx, http.MethodGet, upload, http.NoBody, nil, http.StatusNoContent)
	if code := status(err); code != 0 && code != http.StatusServiceUnavailable {
		return nil, 0, nil
	}
	if err != nil {
		return upload, 0, err
	}
	location, err = r.location(res)
	return location, received(res), errors.Join(err, res.Body.Close())
}

// received returns how many bytes an upload has, from the header Range: 0-LAST. An upload without any
// byte has 0-0, because the header cannot express it. So one byte counts as none.
func received(res *http.Response) int64 {
	var last int64
	if _, err := fmt.Sscanf(res.Header.Get("Range"), "0-%d", &last); err != nil || last == 0 {
		return 0
	}
	return last + 1
}

// send sends the content of a blob from an offset, and completes the upload.
func (r *repository) send(ctx context.Context, to *url.URL, blob localimage.Blob, from int64, sent func(int64)) error {
	if from < blob.Size {
		content, err := blob.Open(ctx, from)
		if err != nil {
			return contentError{err}
		}
		body := &upload{ReadCloser: content, sent: sent}
		res, err := r.do(ctx, http.MethodPatch, to, body, http.Header{
			"Content-Type":   {"application/octet-stream"},
			"Content-Length": {strconv.FormatInt(blob.Size-from, 10)},
			"Content-Range":  {fmt.Sprintf("%d-%d", from, blob.Size-1)},
		}, http.StatusAccepted)
		if broken := body.failed(); broken != nil {
			err = contentError{fmt.Errorf("read the layer %s: %w", blob.Digest, broken)}
		}
		if err != nil {
			return err
		}
		to, err = r.location(res)
		if err = errors.Join(err, res.Body.Close()); err != nil {
			return err
		}
	}
	query := to.Query()
	query.Set("digest", blob.Digest.String())
	to.RawQuery = query.Encode()
	res, err := r.do(ctx, http.MethodPut, to, http.NoBody, nil, http.StatusCreated)
	if err != nil {
		return err
	}
	return res.Body.Close()
}

// upload is the body of a request. The HTTP client may still read it after the request has failed.
type upload struct {
	io.ReadCloser
	sent func(int64)

	mu   sync.Mutex
	over bool
	err  error // the first error of the content
}

// Read implements io.Reader.
func (u *upload) Read(b []byte) (int, error) {
	n, err := u.ReadCloser.Read(b)
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.over {
		return 0, errors.New("the request is over")
	}
	u.sent(int64(n))
	if err != nil && !errors.Is(err, io.EOF) {
		u.err = err
	}
	return n, err
}

// failed ends the reports about the content, and returns the error of the content.
func (u *upload) failed() error {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.over = true
	return u.err
}
