package images

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/containerd/containerd/v2/core/images"
	"github.com/containerd/containerd/v2/core/leases"
	"github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/opencontainers/go-digest"
	imagespec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"

	"github.com/cuemby/warren/internal/agent/images/pull"
	"github.com/cuemby/warren/internal/agent/workload"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// The blobs of an image that a user pushes arrive one after the other, and belong to no image until the
// manifest arrives. Until then, a lease protects them from containerd's garbage collector. There is one
// lease for all pushes that begin on the same day, because the expiry of a lease cannot be changed.
const (
	pushDay = 24 * time.Hour
	// A lease is used for one day, and keeps what was added last for another one.
	pushLeaseExpiry = 2 * pushDay
	labelPush       = "warren.push"
	uploadPrefix    = "warren-push-" // of the names of uploads in containerd
	// Pushes leave this part of the disk free, as a divisor, but at most maxPushReserve bytes. Otherwise a push
	// could fill the disk, which the node's tasks also need.
	pushReserve    = 20
	maxPushReserve = 10 << 30
	// roomStep is how many bytes an upload receives between two checks of the free space.
	roomStep = 64 << 20
	// idleUpload is how long a stream to an upload may send nothing before another stream can
	// replace it. The first stream may belong to a connection that is lost.
	idleUpload = 2 * time.Second
)

// uploads has the uploads that a stream writes to now, by their ids.
type uploads struct {
	mu   sync.Mutex
	open map[string]*Upload
}

// Upload is a blob that a user is pushing.
type Upload struct {
	id     string
	of     *Store
	writer content.Writer
	offset int64
	// unchecked is how many bytes have arrived since the last check of the free space.
	unchecked int
	cancel    context.CancelCauseFunc
	closed    chan struct{}

	mu         sync.Mutex
	lastData   time.Time
	committing bool
}

// ErrUploadBusy means that another stream writes to an upload.
var ErrUploadBusy = errors.New("another client uploads the same data now")

// errReplaced is the cause with which the context of a stream ends that another one has replaced.
var errReplaced = errors.New("another connection continues the upload")

// pushContext returns a context whose new blobs the lease of today's pushes protects.
func (s *Store) pushContext(ctx context.Context) (context.Context, error) {
	lease := leases.Lease{ID: fmt.Sprint(uploadPrefix, time.Now().Unix()/int64(pushDay/time.Second))}
	_, err := s.client.LeasesService().Create(ctx, leases.WithID(lease.ID), leases.WithExpiration(pushLeaseExpiry), leases.WithLabel(labelPush, "true"))
	if err != nil && !errdefs.IsAlreadyExists(err) {
		return nil, fmt.Errorf("protect pushed blobs from the garbage collector: %w", err)
	}
	return leases.WithLease(ctx, lease.ID), nil
}

// AwaitUpload waits until no stream writes to an upload. It returns ErrUploadBusy if a stream continues
// to send data.
func (s *Store) AwaitUpload(ctx context.Context, id string) error {
	s.uploads.mu.Lock()
	busy := s.uploads.open[id]
	s.uploads.mu.Unlock()
	if busy == nil {
		return nil
	}
	timer := time.NewTimer(idleUpload)
	defer timer.Stop()
	select {
	case <-busy.closed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
	}
	busy.mu.Lock()
	idle := !busy.committing && time.Since(busy.lastData) >= idleUpload
	busy.mu.Unlock()
	if !idle {
		return ErrUploadBusy
	}
	busy.cancel(errReplaced)
	select {
	case <-busy.closed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// OpenUpload opens an upload, which is empty if it is new. The caller must close it. The returned context
// ends when another stream replaces the caller's.
func (s *Store) OpenUpload(ctx context.Context, id string) (*Upload, context.Context, error) {
	if err := s.AwaitUpload(ctx, id); err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithCancelCause(s.client.Context(ctx))
	u := &Upload{id: id, of: s, cancel: cancel, closed: make(chan struct{}), lastData: time.Now()}
	s.uploads.mu.Lock()
	if s.uploads.open[id] != nil {
		s.uploads.mu.Unlock()
		cancel(nil)
		return nil, nil, ErrUploadBusy
	}
	s.uploads.open[id] = u
	s.uploads.mu.Unlock()
	err := s.client.Do(ctx, func(ctx context.Context) error {
		leased, err := s.pushContext(ctx)
		if err != nil {
			return err
		}
		// If the last run of the agent was killed, containerd needs a moment to notice this.
		u.writer, err = content.OpenWriter(leased, s.client.ContentStore(), content.WithRef(uploadPrefix+id))
		return err
	})
	if err == nil {
		var status content.Status
		status, err = u.writer.Status()
		u.offset = status.Offset
	}
	if err != nil {
		_ = u.Close()
		return nil, nil, fmt.Errorf("store the pushed data: %w", err)
	}
	return u, ctx, nil
}

// Offset returns how many bytes are stored.
func (u *Upload) Offset() int64 { return u.offset }

// Write implements io.Writer. It returns a *NoRoomError if the disk becomes almost full.
func (u *Upload) Write(b []byte) (int, error) {
	if u.unchecked += len(b); u.unchecked >= roomStep {
		u.unchecked = 0
		if err := u.of.CheckPushRoom(context.Background(), 0); err != nil {
			return 0, err
		}
	}
	n, err := u.writer.Write(b)
	u.offset += int64(n)
	u.mu.Lock()
	defer u.mu.Unlock()
	u.lastData = time.Now()
	return n, err
}

// Commit completes the blob. If the data has another digest than expected, Commit deletes the upload and
// returns the digest that the data has. It does so even if the node has the blob already, because the
// managers let whoever has uploaded a blob read it.
func (u *Upload) Commit(ctx context.Context, expected digest.Digest) (wrong digest.Digest, err error) {
	u.mu.Lock()
	u.committing = true // on a busy disk, this takes long
	u.mu.Unlock()
	ctx = u.of.client.Context(ctx)
	status, err := u.writer.Status() // also returns the current digest
	if err != nil {
		return "", err
	}
	actual := cmp.Or(u.writer.Digest(), digest.FromBytes(nil))
	if actual != expected && actual.Algorithm() == expected.Algorithm() {
		_ = u.writer.Close()
		return actual, u.of.deleteUpload(ctx, u.id)
	}
	if ctx, err = u.of.pushContext(ctx); err != nil {
		return "", err
	}
	if err = u.writer.Commit(ctx, status.Offset, expected); !errdefs.IsAlreadyExists(err) {
		return "", err
	}
	if actual != expected { // containerd does not check the data of a blob that it has already
		return actual, nil
	}
	return "", nil
}

// Close releases the upload. Its data stays.
func (u *Upload) Close() (err error) {
	if u.writer != nil {
		err = u.writer.Close()
	}
	u.cancel(nil)
	u.of.uploads.mu.Lock()
	defer u.of.uploads.mu.Unlock()
	delete(u.of.uploads.open, u.id)
	close(u.closed)
	return err
}

// UploadOffset returns how many bytes of an upload are stored. It is 0 if the upload does not exist.
func (s *Store) UploadOffset(ctx context.Context, id string) (offset int64, err error) {
	if err := s.AwaitUpload(ctx, id); err != nil {
		return 0, err
	}
	err = s.client.Do(ctx, func(ctx context.Context) error {
		status, err := s.client.ContentStore().Status(ctx, uploadPrefix+id)
		offset = status.Offset
		return err
	})
	if errdefs.IsNotFound(err) {
		return 0, nil
	}
	return offset, err
}

// DeleteUpload deletes an upload with its data.
func (s *Store) DeleteUpload(ctx context.Context, id string) error {
	if err := s.AwaitUpload(ctx, id); err != nil {
		return err
	}
	return s.client.Do(ctx, func(ctx context.Context) error { return s.deleteUpload(ctx, id) })
}

// deleteUpload deletes the data of an upload after its writer was closed. containerd may still write to the
// folder for a moment, and then cannot remove it.
func (s *Store) deleteUpload(ctx context.Context, id string) error {
	for pause := 5 * time.Millisecond; ; pause *= 2 {
		err := s.client.ContentStore().Abort(ctx, uploadPrefix+id)
		if err == nil || errdefs.IsNotFound(err) {
			return nil
		}
		if pause > time.Second {
			return err
		}
		timer := time.NewTimer(pause)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return err
		}
	}
}

// NoRoomError means that the disk has no room for pushed data.
type NoRoomError struct {
	Folder     string
	Free, Kept uint64 // bytes
}

// Error implements error.
func (e *NoRoomError) Error() string {
	return fmt.Sprintf("the disk with %s has no room for the image: %s are free, and pushes leave %s for tasks: free space there, for example with `warrenctl system prune`, and push again",
		e.Folder, units.BytesSize(float64(e.Free)), units.BytesSize(float64(e.Kept)))
}

// CheckPushRoom returns a *NoRoomError if the disk would be almost full after this many bytes were pushed.
func (s *Store) CheckPushRoom(ctx context.Context, size uint64) error {
	folder, err := s.blobFolder(s.client.Context(ctx))
	if err != nil {
		return err
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(folder, &fs); err != nil {
		return fmt.Errorf("measure the disk for images: %w", err)
	}
	total, free := workload.DiskSpace(&fs)
	return checkPushRoom(folder, disk{total: total, free: free}, size)
}

func checkPushRoom(folder string, d disk, size uint64) error {
	if kept := min(d.total/pushReserve, maxPushReserve); d.free < kept || d.free-kept < size {
		return &NoRoomError{folder, d.free, kept}
	}
	return nil
}

// pushLeases returns the leases of pushes.
func (s *Store) pushLeases(ctx context.Context) ([]leases.Lease, error) {
	all, err := s.client.LeasesService().List(ctx)
	return slices.DeleteFunc(all, func(l leases.Lease) bool { return l.Labels[labelPush] == "" }), err
}

// PendingPushes returns the size of all data that was pushed to this node and belongs to no image yet. A push
// also leases the blobs of other images that it uses.
func (s *Store) PendingPushes(ctx context.Context) (pending uint64, err error) {
	err = s.client.Do(ctx, func(ctx context.Context) error {
		pending = 0
		store := s.client.ContentStore()
		unfinished, err := store.ListStatuses(ctx, "")
		if err != nil {
			return err
		}
		for _, status := range unfinished {
			if strings.HasPrefix(status.Ref, uploadPrefix) {
				pending += uint64(status.Offset)
			}
		}
		all, err := s.pushLeases(ctx)
		if err != nil {
			return err
		}
		seen := s.heldBlobs()
		for _, lease := range all {
			resources, err := s.client.LeasesService().ListResources(ctx, lease)
			if err != nil && !errdefs.IsNotFound(err) {
				return err
			}
			for _, resource := range resources {
				if resource.Type != contentResource || seen[resource.ID] {
					continue
				}
				seen[resource.ID] = true
				if info, err := store.Info(ctx, digest.Digest(resource.ID)); err == nil {
					pending += uint64(info.Size)
				}
			}
		}
		return nil
	})
	return pending, err
}

// heldBlobs returns the digests of the blobs that belong to images on this node.
func (s *Store) heldBlobs() map[string]bool {
	held := map[string]bool{}
	images, _, _ := s.Held()
	for _, image := range images {
		for sum := range slices.Chunk(image.GetBlobs(), digest.SHA256.Size()) {
			held[digest.NewDigestFromBytes(digest.SHA256, sum).String()] = true
		}
	}
	return held
}

// contentResource is containerd's name for blobs in leases.
const contentResource = "content"

// HoldBlobs returns those of the blobs that this node has. It protects them for a day, so that a push can
// rely on them.
func (s *Store) HoldBlobs(ctx context.Context, digests []string) (found []*warrenv1.ImageBlob, err error) {
	err = s.client.Do(ctx, func(ctx context.Context) error {
		found = nil
		leased, err := s.pushContext(ctx)
		if err != nil {
			return err
		}
		id, _ := leases.FromContext(leased)
		for _, text := range digests {
			parsed, err := digest.Parse(text)
			if err != nil {
				continue // no blob has this name
			}
			// Protect the blob first. Otherwise, it could be deleted after it was found.
			if err := s.client.LeasesService().AddResource(ctx, leases.Lease{ID: id}, leases.Resource{ID: text, Type: contentResource}); err != nil {
				return err
			}
			info, err := s.client.ContentStore().Info(ctx, parsed)
			if errdefs.IsNotFound(err) {
				err = s.client.LeasesService().DeleteResource(ctx, leases.Lease{ID: id}, leases.Resource{ID: text, Type: contentResource})
			} else if err == nil {
				found = append(found, &warrenv1.ImageBlob{Digest: text, SizeBytes: uint64(info.Size)})
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return found, err
}

// StoreManifest stores a manifest or an index, if this node has all its blobs. If it is a whole image,
// the image gets the name REPOSITORY@DIGEST, and belongs to those that the node deletes when they are
// no longer needed.
func (s *Store) StoreManifest(ctx context.Context, p *warrenv1.StoreManifestPurpose) (result *warrenv1.StoredManifest, err error) {
	target := imagespec.Descriptor{MediaType: p.GetMediaType(), Digest: digest.Digest(p.GetDigest()), Size: int64(len(p.GetManifest()))}
	err = s.client.Do(ctx, func(ctx context.Context) error {
		leased, err := s.pushContext(ctx)
		if err != nil {
			return err
		}
		store := s.client.ContentStore()
		if err := content.WriteBlob(leased, store, uploadPrefix+target.Digest.Encoded(), bytes.NewReader(p.GetManifest()), target); err != nil {
			return err
		}
		walk := manifestWalk{store: store, result: &warrenv1.StoredManifest{}, seen: map[digest.Digest]bool{}}
		result = walk.result
		if err := walk.add(leased, target); err != nil || len(result.GetMissing()) > 0 || !p.GetImage() {
			return err
		}
		if err := s.storePushed(ctx, p.GetRepository()+"@"+p.GetDigest(), target); err != nil {
			return err
		}
		return s.releaseBlobs(ctx, result.GetBlobs())
	})
	return result, err
}

// storePushed gives a pushed image its name, and protects it until the managers decide about its copies.
func (s *Store) storePushed(ctx context.Context, name string, target imagespec.Descriptor) error {
	s.cache.noteRequest(name) // a removal that was decided before must not delete the name
	if err := s.cache.settled(ctx, name); err != nil {
		return err
	}
	labels := map[string]string{labelPulled: "true", labelPushedAt: time.Now().UTC().Format(time.RFC3339Nano)}
	record := images.Image{Name: name, Target: target, Labels: labels}
	_, err := s.client.ImageService().Create(ctx, record)
	if errdefs.IsAlreadyExists(err) {
		_, err = s.client.ImageService().Update(ctx, record, "labels."+labelPushedAt)
	}
	return err
}

// releaseBlobs removes blobs from the leases of pushes, because they belong to an image now.
func (s *Store) releaseBlobs(ctx context.Context, blobs []*warrenv1.ImageBlob) error {
	all, err := s.pushLeases(ctx)
	if err != nil {
		return err
	}
	for _, lease := range all {
		for _, blob := range blobs {
			err := s.client.LeasesService().DeleteResource(ctx, lease, leases.Resource{ID: blob.GetDigest(), Type: contentResource})
			if err != nil && !errdefs.IsNotFound(err) {
				return err
			}
		}
	}
	return nil
}

// manifestWalk finds the blobs of an image. It also sets the labels with which containerd's garbage
// collector finds them.
type manifestWalk struct {
	store  content.Store
	result *warrenv1.StoredManifest
	seen   map[digest.Digest]bool
}

func (w *manifestWalk) add(ctx context.Context, at imagespec.Descriptor) error {
	if w.seen[at.Digest] {
		return nil
	}
	w.seen[at.Digest] = true
	info, err := w.store.Info(ctx, at.Digest)
	switch {
	case errdefs.IsNotFound(err) && len(at.URLs) > 0:
		return nil // a layer that clients do not push, because only its owner may distribute it
	case errdefs.IsNotFound(err):
		w.result.Missing = append(w.result.Missing, at.Digest.String())
		return nil
	case err != nil:
		return err
	}
	// containerd reads the whole blob, whatever size the manifest gives for it.
	if err := pull.CheckDescription(imagespec.Descriptor{MediaType: at.MediaType, Size: info.Size, Data: at.Data}); err != nil {
		return err
	}
	w.result.Blobs = append(w.result.Blobs, &warrenv1.ImageBlob{Digest: at.Digest.String(), SizeBytes: uint64(info.Size)})
	if images.IsConfigType(at.MediaType) {
		platform, err := images.ConfigPlatform(ctx, w.store, at)
		if err != nil {
			return fmt.Errorf("read the image's configuration: %w", err)
		}
		w.addPlatform(platform)
	}
	children, err := images.SetChildrenLabels(w.store, images.ChildrenHandler(w.store))(ctx, at)
	if err != nil {
		return fmt.Errorf("read the manifest %s: %w", at.Digest, err)
	}
	for _, child := range children {
		if err := w.add(ctx, child); err != nil {
			return err
		}
	}
	return nil
}

// platformFormat matches the platforms that the managers accept.
var platformFormat = regexp.MustCompile(`^[a-z0-9]+/[a-z0-9]+(/[a-z0-9.]+)?$`)

func (w *manifestWalk) addPlatform(p imagespec.Platform) {
	text := strings.ToLower(path.Join(p.OS, p.Architecture, p.Variant))
	if p.OS != "unknown" && platformFormat.MatchString(text) && !slices.Contains(w.result.GetPlatforms(), text) { // attestations are for unknown/unknown
		w.result.Platforms = append(w.result.Platforms, text)
	}
}
