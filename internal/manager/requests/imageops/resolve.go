package imageops

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"strings"
	"sync"

	"github.com/google/go-containerregistry/pkg/authn"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/manager/dispatch/imagecopies"
	"github.com/cuemby/warren/internal/manager/dispatch/relay"
	"github.com/cuemby/warren/internal/manager/requests"
	"github.com/cuemby/warren/internal/manager/rules/refusal"
	"github.com/cuemby/warren/internal/manager/state"
	"github.com/cuemby/warren/internal/manager/trust/authority"
	"github.com/cuemby/warren/internal/manager/workers/newerimages"
	"github.com/cuemby/warren/internal/model/specs"
	"github.com/cuemby/warren/internal/registry/registryclient"
	"github.com/cuemby/warren/internal/rpc/outbound"
	"github.com/cuemby/warren/internal/trust/caller"
	"github.com/cuemby/warren/internal/trust/pki"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

// Handler stores pushed images, and asks image registries.
type Handler struct {
	Store     *state.Store
	Write     requests.Writer
	Authority *authority.Authority
	// Checker asks registries for newer images.
	Checker  *newerimages.Checker
	Exchange *relay.Exchange
	// Held, which may be nil, iterates over the images that nodes have, with the ids of these nodes.
	Held func() iter.Seq2[string, *warrenv1.HeldImage]
	// Copies, which may be nil, counts the copies of an image. The channel is closed after the next report.
	Copies func(digest string) (imagecopies.Count, <-chan struct{})

	unfinished unfinished
	// storingFiles is locked while KeepFiles checks the space and writes a value.
	storingFiles sync.Mutex
}

var _ warrenv1connect.ImageServiceHandler = (*Handler)(nil)

// ResolveImage implements warrenv1connect.ImageServiceHandler.
func (h *Handler) ResolveImage(ctx context.Context, req *warrenv1.ResolveImageRequest) (*warrenv1.ResolveImageResponse, error) {
	registry := specs.ImageRegistry(req.GetImage())
	if registry == "" {
		return nil, refusal.InvalidField("image", "is not the name of an image, such as nginx:1.27 or registry.example:5000/team/app:1.2")
	}
	s, who := h.Store.Snapshot(), caller.From(ctx)
	user := requests.StackUserOf(s, who)
	if pushed := s.PushedAs(req.GetImage()); pushed != nil && visible(ctx, s, pushed) && !strings.Contains(req.GetImage(), "@") {
		// The request does not name a stack. It is known only if the user has just one.
		if pushed.GetStack() != "" && (!pki.IsStackUser(who.Role) || len(s.User(who.Name).GetStacks()) > 1) {
			return nil, refusal.NotFound("%s was pushed for stack %s: only its services use this image, without a digest", req.GetImage(), pushed.GetStack())
		}
		return resolvedToPushed(req.GetImage(), pushed), nil
	}
	// The deploy of a commit has no network. It asks only for its services' images, as ListNewerImages does.
	fromGit := strings.HasPrefix(who.Name, specs.GitUserPrefix) && who.Task == ""
	if pki.IsStackUser(who.Role) && !fromGit {
		if err := user.CheckRegistry(s, registry); err != nil {
			return nil, err
		}
	}
	found, err := registryclient.Resolve(ctx, req.GetImage(), func(_ context.Context, host string) (authn.Authenticator, error) {
		if req.GetLogin() != nil && specs.RegistryName(host) == registry {
			return registryclient.Authenticator(req.GetLogin()), nil
		}
		return login(h.Store, h.Authority, specs.RegistryName(host))
	}, h.Store.TrustedCAs()...)
	switch err = cmp.Or(err, found.Problem); {
	case errors.Is(err, registryclient.ErrNotFound), errors.Is(err, registryclient.ErrDenied):
		return nil, refusal.NotFound("%s: %v", req.GetImage(), err)
	case err != nil:
		return nil, refusal.Errorf(refusal.Away, "%s: %v", req.GetImage(), outbound.Explain(err))
	case found.Digest == "":
		return nil, refusal.Errorf(refusal.Away, "%s: the registry does not answer", req.GetImage())
	}
	return &warrenv1.ResolveImageResponse{
		Image: found.Name, Platforms: found.Platforms, Digest: found.Digest, MediaType: found.MediaType, SizeBytes: uint64(max(found.SizeBytes, 0)),
	}, nil
}

// resolvedToPushed returns the answer for the tag of a pushed image, which comes before the image that the
// registry has under the same name.
func resolvedToPushed(name string, image *warrenv1.Image) *warrenv1.ResolveImageResponse {
	res := &warrenv1.ResolveImageResponse{
		Image: specs.WithDigest(name, image.GetDigest()), Platforms: image.GetPlatforms(), Digest: image.GetDigest(), MediaType: image.GetMediaType(),
	}
	for _, blob := range image.GetBlobs() {
		if blob.GetDigest() == image.GetDigest() {
			res.SizeBytes = blob.GetSizeBytes()
		}
	}
	return res
}

// ClusterLogins returns a function that returns the cluster's login for the host of a registry.
func ClusterLogins(store *state.Store, authority *authority.Authority) registryclient.Logins {
	return func(_ context.Context, host string) (authn.Authenticator, error) {
		return login(store, authority, specs.RegistryName(host))
	}
}

func login(store *state.Store, authority *authority.Authority, registry string) (authn.Authenticator, error) {
	s := store.Snapshot()
	secret := s.Secret(specs.SecretID(warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN, registry))
	if secret == nil {
		return authn.Anonymous, nil
	}
	value, err := authority.OpenSecret(s, secret.GetMeta().GetId(), specs.CurrentVersion(secret).GetNumber())
	if err != nil {
		return nil, err
	}
	login := new(warrenv1.RegistryLogin)
	if err := proto.Unmarshal(value, login); err != nil {
		return nil, errors.New("the stored login for the registry is damaged") // err could contain a part of the password
	}
	return registryclient.Authenticator(login), nil
}
