package registryclient

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/cuemby/warren/internal/inputlimit"
	"github.com/cuemby/warren/internal/registry/registryhosts"
)

// patience contains the time limits for each host of a registry.
type patience struct {
	// connect is the time limit for the DNS lookup and the TCP connection together. The TLS handshake
	// has the same limit.
	connect time.Duration
	// ask is the time limit for one request. For the first request, it includes the login.
	ask time.Duration
}

// background is for checks for which no deploy waits. A registry on another continent, with a token
// service and a redirect to a storage server, needs about 15 round trips for one question.
var background = patience{connect: 5 * time.Second, ask: 15 * time.Second}

// listTime limits the time to list the tags of an image. Some images have ten thousands of them,
// and registries return them in pages.
const listTime = time.Minute

const (
	// maxAnswerBytes limits a manifest, a configuration, and a page of tags. Nodes have the same limit.
	maxAnswerBytes = 8 << 20
	// maxTagsBytes limits the memory for all pages of tags.
	maxTagsBytes = 32 << 20
)

// Repository asks a registry about the images with one name. All questions share the connections
// and the token. Create it with Open. Only one goroutine may use it.
type Repository struct {
	// Limits is what the registry has said about its limits.
	Limits Limits

	name     name.Repository
	logins   Logins
	cas      []string
	patience patience
	hosts    []*host // nil before the first question
}

// host is a mirror of a registry, or the registry itself.
type host struct {
	registryhosts.Endpoint
	puller *remote.Puller // nil before the first question
	silent error          // the host has not answered, and is not asked again
}

// Open returns the repository of an image, without sending a request. The caller must close it. The
// registry's certificate may also be from one of the private CAs in cas.
func Open(image string, logins Logins, cas ...string) (*Repository, error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return nil, err
	}
	return &Repository{name: ref.Context(), logins: logins, cas: cas, patience: background}, nil
}

// Close closes the connections.
func (r *Repository) Close() {
	for _, h := range r.hosts {
		if t, ok := h.Transport.(interface{ CloseIdleConnections() }); ok {
			t.CloseIdleConnections()
		}
	}
}

// eachHost calls the function `ask` for each host that serves the registry's images, until a call
// succeeds: first for the registry's mirrors, then for the registry itself. It returns the last
// error.
func (r *Repository) eachHost(ctx context.Context, limit time.Duration, ask func(context.Context, *remote.Puller) error) (err error) {
	if r.hosts == nil {
		endpoints, err := endpointsOf(ctx, r.name.Registry, r.patience.connect, r.cas...)
		if err != nil {
			return err
		}
		for _, endpoint := range endpoints {
			r.hosts = append(r.hosts, &host{Endpoint: endpoint})
		}
	}
	for i, h := range r.hosts {
		if err = r.prepare(ctx, h); err != nil {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, limit)
		err = brief(limited, ask(limited, h.puller))
		cancel()
		if err == nil {
			return nil
		}
		if mirror := i < len(r.hosts)-1; mirror && errors.Is(err, errSilent) {
			h.silent = err
		}
	}
	return err
}

func (r *Repository) prepare(ctx context.Context, h *host) error {
	if h.puller != nil {
		return h.silent
	}
	login, err := r.logins(ctx, h.Host)
	if err != nil {
		return err
	}
	limited := inputlimit.Transport{Next: h.Transport, Server: "the registry", Limit: maxAnswerBytes}
	h.puller, err = remote.NewPuller(remote.WithTransport(watched{limited, &r.Limits}), remote.WithAuth(login),
		remote.WithUserAgent("warren"), remote.WithRetryPredicate(func(error) bool { return false }), remote.WithRetryStatusCodes())
	return err
}

// Digest returns the current digest of a tag. It sends a HEAD request, which Docker Hub does not
// count as a pull.
func (r *Repository) Digest(ctx context.Context, tag string) (string, error) {
	return r.head(ctx, r.name.Tag(tag))
}

// Has reports whether the registry still has the image with a digest. It sends a HEAD request.
func (r *Repository) Has(ctx context.Context, digest string) (bool, error) {
	_, err := r.head(ctx, r.name.Digest(digest))
	if errors.Is(err, ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

func (r *Repository) head(ctx context.Context, ref name.Reference) (digest string, err error) {
	err = r.eachHost(ctx, r.patience.ask, func(ctx context.Context, p *remote.Puller) error {
		found, err := p.Head(ctx, ref)
		if isIncomplete(err) {
			var whole *remote.Descriptor
			if whole, err = p.Get(ctx, ref); err == nil {
				found = &whole.Descriptor
			}
		}
		if err == nil {
			digest = found.Digest.String()
		}
		return err
	})
	return digest, err
}

// isIncomplete reports whether a registry has answered a HEAD request without the digest, the type
// or the size of the image. The specification permits this.
func isIncomplete(err error) bool {
	var refused *transport.Error
	var network net.Error
	return err != nil && !errors.As(err, &refused) && !errors.As(err, &network) &&
		!errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
}

// Tags returns all tags.
func (r *Repository) Tags(ctx context.Context) (tags []string, err error) {
	err = r.eachHost(ctx, listTime, func(ctx context.Context, p *remote.Puller) (err error) {
		tags, err = listTags(ctx, p, r.name)
		return err
	})
	return tags, err
}

func listTags(ctx context.Context, p *remote.Puller, repository name.Repository) (tags []string, err error) {
	pages, err := p.Lister(ctx, repository)
	if err != nil {
		return nil, err
	}
	const entryBytes = 64
	for size := 0; pages.HasNext(); {
		page, err := pages.Next(ctx)
		if err != nil {
			return nil, err
		}
		for _, tag := range page.Tags {
			size += entryBytes + len(tag)
		}
		if size > maxTagsBytes {
			return nil, inputlimit.TooLarge("the list of tags", maxTagsBytes)
		}
		tags = append(tags, page.Tags...)
	}
	return tags, nil
}
