package newerimages

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/times"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

const (
	// interval is the time between two checks of an image.
	interval = 15 * time.Minute
	// downTime is how long a question is not asked again after it has failed.
	downTime = time.Minute
	// limitedTime is how long a registry is not asked that limits the number of requests, if it does
	// not say a time itself.
	limitedTime = 15 * time.Minute
	// longestPause limits the time that a registry can ask for.
	longestPause = 24 * time.Hour
	// keepTime is how long answers are remembered that no service needs any more.
	keepTime = 24 * time.Hour
	// atOnce is the number of repositories about which one registry is asked at the same time.
	atOnce = 8
)

// errUnfinished means that the time for an answer was over before the registry had answered.
var errUnfinished = errors.New("the registry has not answered yet: run the command again")

// Checker asks registries for newer images, and remembers the answers. Create it with NewChecker.
type Checker struct {
	logins registryclient.Logins
	cas    func() []string

	mu           sync.Mutex
	repositories map[string]*repository // by their full names
	hosts        map[string]*host       // by the names of the registries
}

// NewChecker returns a Checker that uses the given logins, and trusts the private CAs that cas returns.
func NewChecker(logins registryclient.Logins, cas func() []string) *Checker {
	return &Checker{logins: logins, cas: cas, repositories: map[string]*repository{}, hosts: map[string]*host{}}
}

// host is what is known about a registry.
type host struct {
	asking chan struct{} // has one element for each open visit that has sent a request

	// The lock of the Checker protects these fields. The registry is not asked until the time `until`,
	// because it limits requests or is down. err is the reason.
	until time.Time
	err   error
	// scarce is set if the registry permits few more pulls. Nodes then need them more than this
	// package.
	scarce bool
}

// repository is what a registry has answered about the images with one name.
type repository struct {
	visited chan struct{} // has one element during a visit, which may then use the answers
	usedAt  time.Time     // protected by the lock of the Checker

	tags    answer[[]string]
	digests map[string]*answer[string] // by tag; the value is empty if there is no such tag
	exist   map[string]*answer[bool]   // by digest
	builds  map[string]*details        // by digest
}

// answer is the answer to one question.
type answer[T any] struct {
	value T
	at    time.Time // of the value; zero if the registry has never answered
	tried time.Time // the last attempt
	err   error     // of the last attempt
}

// details are the build of an image, and when the checker found the image.
type details struct {
	answer[registryclient.Build]
	foundAt, usedAt time.Time
}

// visit answers the questions of one check, from memory or from the registry. It implements source.
type visit struct {
	*repository
	checker *Checker
	host    *host
	name    string
	// notBefore is the time of the oldest answer that counts as current.
	notBefore time.Time

	client *registryclient.Repository // nil before the first request
	failed error                      // a request has failed, so the visit sends no more
	oldest time.Time                  // of the digests that it has returned
}

// visit waits until no other check uses the repository of an image. The caller must close the result.
func (c *Checker) visit(ctx context.Context, name string, notBefore time.Time) (*visit, error) {
	key, registry := specs.ImageRepository(name), specs.ImageRegistry(name)
	c.mu.Lock()
	maps.DeleteFunc(c.repositories, func(_ string, r *repository) bool { return time.Since(r.usedAt) > keepTime })
	if c.repositories[key] == nil {
		c.repositories[key] = &repository{
			visited: make(chan struct{}, 1),
			digests: map[string]*answer[string]{}, exist: map[string]*answer[bool]{}, builds: map[string]*details{},
		}
	}
	if c.hosts[registry] == nil {
		c.hosts[registry] = &host{asking: make(chan struct{}, atOnce)}
	}
	v := &visit{repository: c.repositories[key], checker: c, host: c.hosts[registry], name: name, notBefore: notBefore}
	v.usedAt = time.Now()
	c.mu.Unlock()
	select {
	case v.visited <- struct{}{}:
		return v, nil
	case <-ctx.Done():
		return nil, errUnfinished
	}
}

func (v *visit) close() {
	if v.client != nil {
		v.client.Close()
		<-v.host.asking
	}
	maps.DeleteFunc(v.digests, func(_ string, a *answer[string]) bool { return time.Since(a.tried) > keepTime })
	maps.DeleteFunc(v.exist, func(_ string, a *answer[bool]) bool { return time.Since(a.tried) > keepTime })
	maps.DeleteFunc(v.builds, func(_ string, d *details) bool { return time.Since(d.usedAt) > keepTime })
	<-v.visited
}

// entry returns the value of a key, and creates it if it is missing.
func entry[T any](all map[string]*T, key string) *T {
	if all[key] == nil {
		all[key] = new(T)
	}
	return all[key]
}

// get returns the answer to a question. It asks the registry if the remembered answer is too old. If
// this fails, get returns an error, and the earlier answer if there is one.
func (a *answer[T]) get(ctx context.Context, v *visit, ask func() (T, error)) (T, error) {
	now := time.Now()
	if !a.tried.IsZero() && !a.tried.Before(v.notBefore) && (a.err == nil || now.Sub(a.tried) < downTime) {
		return a.value, a.err
	}
	if err := v.connect(ctx); err != nil {
		return a.value, err
	}
	value, err := ask()
	if ctx.Err() != nil {
		return a.value, errUnfinished // the time of the caller is over, which says nothing about the registry
	}
	err = outbound.Explain(err)
	v.learn(err)
	if a.tried, a.err = now, err; err == nil {
		a.value, a.at = value, now
	}
	return a.value, err
}

// connect prepares a request, or returns why none may be sent.
func (v *visit) connect(ctx context.Context) error {
	if v.failed != nil {
		return v.failed
	}
	if v.client == nil {
		client, err := registryclient.Open(v.name, v.checker.logins, v.checker.cas()...)
		if err != nil {
			return err
		}
		select {
		case v.host.asking <- struct{}{}:
			v.client = client
		case <-ctx.Done():
			return errUnfinished
		}
	}
	v.checker.mu.Lock()
	defer v.checker.mu.Unlock()
	if time.Now().Before(v.host.until) {
		return v.host.err
	}
	return nil
}

// learn records what the result of a request says about the whole registry. An error of one
// repository says nothing about the others.
func (v *visit) learn(err error) {
	limits := &v.client.Limits
	v.checker.mu.Lock()
	defer v.checker.mu.Unlock()
	switch {
	case errors.Is(err, registryclient.ErrLimited):
		pause := min(cmp.Or(max(limits.RetryAfter(), 0), limitedTime), longestPause)
		v.host.until, v.host.err, v.host.scarce = time.Now().Add(pause), err, true
	case err != nil && !limits.Answered(): // otherwise each repository would wait for its own timeout
		v.host.until, v.host.err = time.Now().Add(downTime), err
	case err == nil:
		v.host.scarce = limits.Scarce()
	}
}

func (v *visit) digest(ctx context.Context, tag string) (string, error) {
	a := entry(v.digests, tag)
	digest, err := a.get(ctx, v, func() (string, error) {
		digest, err := v.client.Digest(ctx, tag)
		if errors.Is(err, registryclient.ErrNotFound) {
			return "", nil
		}
		return digest, err
	})
	v.failed, v.oldest = cmp.Or(v.failed, err), times.Earlier(v.oldest, a.at)
	return digest, err
}

func (v *visit) list(ctx context.Context) ([]string, error) {
	return v.tags.get(ctx, v, func() ([]string, error) { return v.client.Tags(ctx) })
}

func (v *visit) has(ctx context.Context, digest string) (bool, error) {
	has, err := entry(v.exist, digest).get(ctx, v, func() (bool, error) { return v.client.Has(ctx, digest) })
	v.failed = cmp.Or(v.failed, err)
	return has, err
}

// describe asks the registry only once for each digest, and only if the registry permits enough
// pulls or if `needed` is set.
func (v *visit) describe(ctx context.Context, of image, needed bool) (_ *warrenv1.NewerImage, err error) {
	d := entry(v.builds, of.digest)
	d.usedAt = time.Now()
	d.foundAt = times.Earlier(d.foundAt, d.usedAt)
	v.checker.mu.Lock()
	scarce := v.host.scarce
	v.checker.mu.Unlock()
	if d.at.IsZero() && (needed || !scarce) {
		_, err = d.get(ctx, v, func() (registryclient.Build, error) { return v.client.Describe(ctx, of.digest) })
	}
	described := &warrenv1.NewerImage{
		Image: of.String(), Platforms: d.value.Platforms, PlatformDigests: d.value.Manifests, FoundAt: timestamppb.New(d.foundAt),
	}
	if !d.value.At.IsZero() {
		described.BuiltAt = timestamppb.New(d.value.At)
	}
	return described, err
}

func (v *visit) answeredAt() time.Time { return v.oldest }
