package targets

import (
	"bytes"
	"cmp"
	"context"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/rpc/outbound"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// defaultRegion is the region that servers without regions expect.
	defaultRegion = "us-east-1"
	// maxTries is how many times a request is sent if the server does not answer or has a problem.
	// The client waits up to one second between them, about nine seconds in all.
	maxTries = 20
	// maxLost is how many connections in a row a download may lose without receiving any data.
	maxLost = 4
	// answerTime limits the wait for the server's answer after a request was sent.
	answerTime = 2 * time.Minute
	// minPart is the minimum size of a part of an upload. An upload needs as much memory as one
	// part. S3 accepts at most maxParts parts, so a large file needs larger parts: see partSize.
	minPart  = 16 << 20
	maxParts = 10_000
	// maxPart is the maximum size of a part.
	maxPart = 5 << 30
	// maxAnswerBytes limits all answers but downloads. A page of a list names at most 1,000 files.
	maxAnswerBytes = 2 << 20
	// maxListBytes limits the memory for all pages of a list.
	maxListBytes = 32 << 20
	// abortTime limits the request that ends an incomplete upload.
	abortTime = 3 * time.Second
)

// hostedOnly contains the errors of servers that need the name of the bucket in the host name:
// Alibaba Cloud, Tencent Cloud and Huawei Cloud. See "Request style" in
// https://www.alibabacloud.com/help/en/oss/developer-reference/compatibility-with-amazon-s3.
// Amazon accepts the name in both places. Many servers that users run themselves accept it only in
// the path, so the client tries this first.
var hostedOnly = []string{"SecondLevelDomainForbidden", "PathStyleDomainForbidden", "VirtualHostDomainRequired"}

// bucket stores backups in a bucket of an S3 server. An incomplete file is identified by the id of
// its upload.
type bucket struct {
	client    *minio.Core
	transport *http.Transport
	name      string
	folder    string // "" or a prefix with a slash at its end
	// versioned is set if the bucket has returned the version of a file.
	versioned atomic.Bool
	// hosted is set if the name of the bucket must be in the host name, and not in the path.
	hosted atomic.Bool
}

// domain returns the domain of Amazon's servers for a region: see the file partitions.json in
// Amazon's SDKs.
func domain(region string) string {
	switch partition, _, _ := strings.Cut(region, "-"); partition {
	case "cn":
		return "amazonaws.com.cn"
	case "eusc": // the European Sovereign Cloud
		return "amazonaws.eu"
	}
	return "amazonaws.com"
}

// newBucket returns a bucket. Its client uses only the given credentials and the given endpoint: it
// reads no settings from the environment or from a metadata service. It also trusts the private CAs in cas.
func newBucket(name, prefix string, settings *warrenv1.S3Settings, c specs.S3Credentials, cas ...string) (*bucket, error) {
	region := cmp.Or(settings.GetRegion(), defaultRegion)
	endpoint, err := url.Parse(cmp.Or(settings.GetEndpoint(), "https://s3."+region+"."+domain(region)))
	if err != nil {
		return nil, Finalf("the endpoint of the S3 server: %w", err)
	}
	if prefix != "" {
		prefix += "/"
	}
	b := &bucket{transport: http.DefaultTransport.(*http.Transport).Clone(), name: name, folder: prefix}
	b.transport.ResponseHeaderTimeout, b.transport.DisableCompression = answerTime, true
	b.transport.TLSClientConfig = outbound.Trust(b.transport.TLSClientConfig, cas)
	limited := inputlimit.Transport{
		Next: b.transport, Server: "the S3 server", Limit: maxAnswerBytes,
		Download: func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.RawQuery == "" },
	}
	b.client, err = minio.NewCore(endpoint.Host, &minio.Options{
		Creds:  credentials.NewStaticV4(c.AccessKeyID, c.SecretAccessKey, c.SessionToken),
		Secure: endpoint.Scheme == "https", Region: region, Transport: limited, MaxRetries: maxTries,
		BucketLookupViaURL: func(url.URL, string) minio.BucketLookupType {
			if b.hosted.Load() {
				return minio.BucketLookupDNS
			}
			return minio.BucketLookupPath
		},
	})
	if err != nil {
		return nil, Finalf("the endpoint of the S3 server: %w", err)
	}
	b.client.SetS3EnableDualstack(false) // firewalls may allow only Amazon's usual host names
	return b, nil
}

// Close implements Target.
func (b *bucket) Close() { b.transport.CloseIdleConnections() }

// objects iterates over the objects of the bucket. The last one has an error if the list is too long.
func (b *bucket) objects(ctx context.Context, options minio.ListObjectsOptions) iter.Seq[minio.ObjectInfo] {
	return func(yield func(minio.ObjectInfo) bool) {
		const entryBytes = 64
		size := 0
		for o := range b.client.ListObjectsIter(ctx, b.name, options) {
			if size += entryBytes + len(o.Key) + len(o.VersionID); size > maxListBytes {
				yield(minio.ObjectInfo{Err: inputlimit.TooLarge("the list of files", maxListBytes)})
				return
			}
			watchOf(ctx).restart()
			if !yield(o) {
				return
			}
		}
	}
}

// List implements Target.
func (b *bucket) List(ctx context.Context, prefix string) ([]File, error) {
	return b.find(ctx, "", prefix, true)
}

func (b *bucket) entries(ctx context.Context, dir string, deep bool) ([]File, error) {
	return b.find(ctx, strings.TrimPrefix(dir+"/", "/"), "", deep)
}

// find returns the files in dir whose names have a prefix. dir is empty, or ends with a slash.
func (b *bucket) find(ctx context.Context, dir, prefix string, deep bool) ([]File, error) {
	var files []File
	top, hosted := b.folder+dir, b.hosted.Load()
	for o := range b.objects(ctx, minio.ListObjectsOptions{Prefix: top + prefix, Recursive: deep}) {
		if !hosted && slices.Contains(hostedOnly, minio.ToErrorResponse(o.Err).Code) {
			b.hosted.Store(true)
			return b.find(ctx, dir, prefix, deep)
		}
		if o.Err != nil {
			return nil, b.explain(o.Err)
		}
		files = append(files, File{Name: strings.TrimPrefix(o.Key, top), Size: o.Size})
	}
	if !deep {
		return files, ctx.Err()
	}
	// The following request may fail: some servers cannot list incomplete uploads, and some
	// credentials do not allow it. Then the server has to delete these uploads itself. The first
	// page of the list is enough, because each run deletes the incomplete uploads of earlier runs.
	incomplete, _ := b.client.ListMultipartUploads(ctx, b.name, top+prefix, "", "", "", 0)
	for _, u := range incomplete.Uploads {
		files = append(files, File{Name: strings.TrimPrefix(u.Key, top), Incomplete: u.UploadID})
	}
	return files, ctx.Err()
}

// Read implements Target.
func (b *bucket) Read(ctx context.Context, name string) (io.ReadCloser, error) {
	return b.open(ctx, name, 0, 0)
}

func (b *bucket) open(ctx context.Context, name string, offset, length int64) (Part, error) {
	var size int64
	d := &download{at: offset, open: func(at int64) (io.ReadCloser, error) {
		var part minio.GetObjectOptions
		if length > 0 {
			part.Set("Range", fmt.Sprintf("bytes=%d-%d", at, offset+length-1))
		} else if at > 0 {
			part.Set("Range", fmt.Sprintf("bytes=%d-", at))
		}
		body, info, header, err := b.client.GetObject(ctx, b.name, b.folder+name, part)
		if minio.ToErrorResponse(err).Code == minio.NoSuchKey {
			return nil, Finalf("the S3 server %s: %s: %w", b.client.EndpointURL().Host, name, ErrMissing)
		}
		if err != nil {
			return nil, b.explain(err)
		}
		if at > 0 && header.Get("Content-Range") == "" {
			_ = body.Close()
			return nil, fmt.Errorf("the S3 server %s cannot return a part of a file", b.client.EndpointURL().Host)
		}
		size = info.Size
		return body, nil
	}}
	var err error
	if d.body, err = d.open(offset); err != nil {
		return Part{}, err
	}
	return Part{d, size}, nil
}

// download reads a file. If the connection is lost, it opens a new connection and continues with
// the next byte. Reading a large backup can take hours. Without this, one lost connection would
// make the backup fail.
type download struct {
	open func(at int64) (io.ReadCloser, error)
	body io.ReadCloser
	at   int64 // the offset of the next byte
	lost int   // connections that were lost since the last byte
}

// Read implements io.Reader.
func (d *download) Read(p []byte) (int, error) {
	for {
		n, err := d.body.Read(p)
		if n > 0 {
			d.at, d.lost = d.at+int64(n), 0
		}
		if err == nil || errors.Is(err, io.EOF) {
			return n, err
		}
		if n > 0 {
			return n, nil // the next call returns the error again
		}
		if d.lost++; d.lost == maxLost {
			return 0, err
		}
		next, failed := d.open(d.at)
		if failed != nil {
			return 0, failed
		}
		_ = d.body.Close()
		d.body = next
	}
}

// Close implements io.Closer.
func (d *download) Close() error { return d.body.Close() }

// Write implements Target.
func (b *bucket) Write(ctx context.Context, name string, from io.Reader, expected func() int64, check func(io.Reader) error) error {
	if err := b.upload(ctx, name, from, expected); err != nil {
		return err
	}
	stored, err := b.Read(ctx, name)
	if err == nil {
		err = errors.Join(check(stored), stored.Close())
	}
	if errors.Is(context.Cause(ctx), context.Canceled) {
		// Do not delete the file. The next leader repeats this run. It may already be checking the
		// file, in order to accept it as the backup.
		return context.Canceled
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTime)
		defer cancel()
		return errors.Join(err, b.Remove(ctx, File{Name: name}))
	}
	return nil
}

// put keeps the file in memory, because a request needs its checksum, and may have to be repeated.
func (b *bucket) put(ctx context.Context, name string, from io.Reader, size int64, replace bool) error {
	if size < 0 {
		return b.upload(ctx, name, from, func() int64 { return 0 })
	}
	content := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
	if _, err := content.ReadFrom(from); err != nil {
		return err
	}
	if !replace {
		var absent minio.PutObjectOptions
		absent.SetMatchETagExcept("*")
		switch err := b.send(ctx, name, content.Bytes(), absent); minio.ToErrorResponse(err).StatusCode {
		case http.StatusPreconditionFailed:
			return nil
		case http.StatusNotImplemented, http.StatusBadRequest: // the server has no conditional writes
		default:
			return b.explain(err)
		}
	}
	return b.explain(b.send(ctx, name, content.Bytes(), minio.PutObjectOptions{}))
}

// send stores a file with one request.
func (b *bucket) send(ctx context.Context, name string, content []byte, o minio.PutObjectOptions) error {
	o.DisableContentSha256 = true
	body := sentBody{bytes.NewReader(content), watchOf(ctx)}
	stored, err := b.client.PutObject(ctx, b.name, b.folder+name, body, int64(len(content)), checksum(content), "", o)
	b.versioned.Store(isVersion(stored.VersionID))
	return err
}

// upload stores a file. The file appears in the bucket only when it is complete.
func (b *bucket) upload(ctx context.Context, name string, from io.Reader, expected func() int64) (err error) {
	key, part := b.folder+name, make([]byte, minPart)
	n, err := io.ReadFull(from, part)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return b.explain(b.send(ctx, name, part[:n], minio.PutObjectOptions{}))
	}
	if err != nil {
		return err
	}
	if size := partSize(1, 0, expected(), minPart); size > minPart {
		part = append(make([]byte, 0, size), part...)[:size]
		more, err := io.ReadFull(from, part[n:])
		if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
			return err
		}
		n += more
	}
	id, err := b.client.NewMultipartUpload(ctx, b.name, key, minio.PutObjectOptions{})
	if err != nil {
		return b.explain(err)
	}
	defer func() {
		if err != nil {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTime)
			defer cancel()
			_ = b.Remove(ctx, File{Name: name, Incomplete: id}) // if this fails, the next run tries again
		}
	}()
	var parts []minio.CompletePart
	var uploaded int64
	for ended := false; !ended; {
		number := len(parts) + 1
		if number > maxParts {
			return Finalf("the backup needs more than %d parts: S3 accepts no more", maxParts)
		}
		stored, err := b.client.PutObjectPart(ctx, b.name, key, id, number, sentBody{bytes.NewReader(part[:n]), watchOf(ctx)}, int64(n),
			minio.PutObjectPartOptions{Md5Base64: checksum(part[:n]), DisableContentSha256: true})
		if err != nil {
			return b.explain(err)
		}
		parts = append(parts, minio.CompletePart{PartNumber: number, ETag: stored.ETag})
		uploaded += int64(n)
		if size := partSize(number+1, uploaded, expected(), int64(len(part))); size > int64(len(part)) {
			part = make([]byte, size)
		}
		n, err = io.ReadFull(from, part)
		switch {
		case errors.Is(err, io.EOF):
			ended = true
		case err != nil && !errors.Is(err, io.ErrUnexpectedEOF):
			return err
		}
	}
	stored, err := b.client.CompleteMultipartUpload(ctx, b.name, key, id, parts, minio.PutObjectOptions{})
	b.versioned.Store(isVersion(stored.VersionID))
	if minio.ToErrorResponse(err).Code == minio.NoSuchUpload {
		// The server does not know this upload any more. Probably an earlier request has completed
		// it, but the answer was lost. If this is wrong, the file does not exist, and Write fails
		// when it reads the file back.
		return nil
	}
	return b.explain(err)
}

// partSize returns the size of the next part of an upload, if the last one had the size `current`. The parts
// have the same size if the size of the files is known at the beginning, because some servers demand that all
// parts except the last have the same size. Otherwise later parts can be larger, which Amazon accepts, so that
// even a file of 5 TiB does not need more than maxParts parts.
func partSize(number int, uploaded, expected, current int64) int64 {
	const mib = 1 << 20
	left := int64(maxParts - number + 1)
	if left <= 0 {
		return current
	}
	var rest int64 // what still comes, as far as this is known
	switch {
	case number == 1:
		// The encrypted archive can be a little larger than the files.
		rest = expected + expected/4
	case uploaded < expected+expected/20:
		rest = expected + expected/20 - uploaded
	case uploaded < 2*expected:
		rest = uploaded / 4
	case number > maxParts/2:
		// The size of the files is still unknown, or the archive is more than twice as large.
		rest = int64(1+(number-maxParts/2-1)/1000) * 384 * mib * left
	}
	if rest <= current*left {
		return current
	}
	size := (rest + left - 1) / left
	return min((size+mib-1)/mib*mib, maxPart)
}

// checksum returns the value of the header Content-MD5. S3 refuses uploads without a checksum if
// the bucket uses Object Lock, which protects backups against deletion.
func checksum(body []byte) string {
	sum := md5.Sum(body)
	return base64.StdEncoding.EncodeToString(sum[:])
}

// Remove implements Target.
func (b *bucket) Remove(ctx context.Context, old File) error {
	if old.Incomplete == "" {
		return b.removeComplete(ctx, b.folder+old.Name)
	}
	err := b.client.AbortMultipartUpload(ctx, b.name, b.folder+old.Name, old.Incomplete)
	if minio.ToErrorResponse(err).Code == minio.NoSuchUpload {
		return nil
	}
	return b.explain(err)
}

// ErrHidden means that a file was deleted, but still needs space.
var ErrHidden = errors.New("the bucket keeps deleted files as old versions, which need space: give the credentials the permissions " +
	"s3:ListBucketVersions and s3:DeleteObjectVersion, or add a lifecycle rule that deletes noncurrent versions")

// removeComplete deletes a file. In a bucket with versioning, deleting a file only hides it, and
// its space is freed when all its versions are deleted
// (https://docs.aws.amazon.com/AmazonS3/latest/userguide/DeletingObjectVersions.html). If the
// server refuses this, removeComplete hides the file and returns ErrHidden: the credentials may
// lack the permission, or Object Lock protects the file.
func (b *bucket) removeComplete(ctx context.Context, key string) error {
	var versions []string
	var refused error
	for o := range b.objects(ctx, minio.ListObjectsOptions{Prefix: key, Recursive: true, WithVersions: true}) {
		if refused = o.Err; refused != nil {
			break
		}
		if o.Key == key && isVersion(o.VersionID) {
			versions = append(versions, o.VersionID)
		}
	}
	for _, version := range versions {
		if refused == nil {
			refused = b.client.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{VersionID: version})
		}
	}
	if refused == nil && len(versions) > 0 {
		return nil
	}
	err := b.explain(b.client.RemoveObject(ctx, b.name, key, minio.RemoveObjectOptions{}))
	// Servers without versions cannot list them.
	code, versioned := minio.ToErrorResponse(refused).Code, b.versioned.Load() || len(versions) > 0
	if err == nil && refused != nil && versioned && code != minio.NotImplemented && code != minio.MethodNotAllowed {
		return ErrHidden
	}
	return err
}

// isVersion reports whether an id belongs to a version of a file. Files that were stored without
// versioning have the id null.
func isVersion(id string) bool { return id != "" && id != "null" }

// explain returns an error that tells users what to do. The codes are those of
// https://docs.aws.amazon.com/AmazonS3/latest/API/ErrorResponses.html.
func (b *bucket) explain(err error) error {
	server := b.client.EndpointURL().Host
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("the S3 server %s cannot be reached: %w", server, outbound.Explain(failed.Err)) // without the URL
	}
	answer, ok := errors.AsType[minio.ErrorResponse](err)
	if !ok {
		return err
	}
	switch answer.Code {
	case minio.InvalidAccessKeyID:
		return Finalf("the S3 server %s does not know the access key: check the secret with the credentials", server)
	case minio.SignatureDoesNotMatch:
		return Finalf("the S3 server %s refuses the credentials: check the secret access key", server)
	case minio.AccessDenied:
		return Finalf("the S3 server %s denies access to bucket %s: the credentials need permission to list the "+
			"bucket, and to read, write and delete objects", server, b.name)
	case minio.NoSuchBucket:
		return Finalf("the S3 server %s has no bucket %s: create it first", server, b.name)
	case "RequestTimeTooSkewed", "RequestExpired":
		return Finalf("the clocks of this manager and of the S3 server %s differ by more than 15 minutes: synchronize them", server)
	case minio.AuthorizationHeaderMalformed, "PermanentRedirect", "TemporaryRedirect", "IllegalLocationConstraintException":
		return Finalf("bucket %s is in another region (%s): create the schedule with --s3-region", b.name, cmp.Or(answer.Region, answer.Message))
	}
	err = fmt.Errorf("the S3 server %s: %w", server, err)
	// S3 reports an upload that was too slow with the status 400.
	if answer.StatusCode >= http.StatusMultipleChoices && answer.StatusCode < http.StatusInternalServerError &&
		answer.StatusCode != http.StatusRequestTimeout && answer.StatusCode != http.StatusTooManyRequests && answer.Code != "RequestTimeout" {
		return &finalError{err}
	}
	return err
}
