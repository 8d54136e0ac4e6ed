package dockerapi

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/distribution/reference"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/registry"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"google.golang.org/protobuf/proto"

	"github.com/cuemby/warren/internal/model/specs"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// resolveImage answers with the current digest of an image. `docker stack deploy` and `docker service
// create` ask for it, so that all tasks run the same image.
func (h *Handler) resolveImage(r *http.Request) (any, error) {
	name, found := strings.CutSuffix(r.PathValue("name"), "/json")
	if !found {
		return nil, notProvided(r)
	}
	login, err := loginOf(r)
	if err != nil {
		return nil, err
	}
	res, err := h.calls.images.ResolveImage(r.Context(), &warrenv1.ResolveImageRequest{Image: name, Login: login})
	if err != nil {
		return nil, err
	}
	to := registry.DistributionInspect{
		Descriptor: ocispec.Descriptor{MediaType: res.GetMediaType(), Digest: digest.Digest(res.GetDigest()), Size: int64(res.GetSizeBytes())}, Platforms: []ocispec.Platform{},
	}
	for _, platform := range res.GetPlatforms() {
		parts := append(strings.Split(platform, "/"), "", "")
		to.Platforms = append(to.Platforms, ocispec.Platform{OS: parts[0], Architecture: parts[1], Variant: parts[2]})
	}
	return to, nil
}

// loginOf returns the login for a registry that a program sends with a request, or nil. The format is that
// of AuthConfig in moby's api/types/registry.
func loginOf(r *http.Request) (*warrenv1.RegistryLogin, error) {
	text := r.Header.Get("X-Registry-Auth")
	if text == "" {
		return nil, nil
	}
	raw, err := base64.RawURLEncoding.DecodeString(strings.TrimRight(strings.NewReplacer("+", "-", "/", "_").Replace(text), "="))
	var given registry.AuthConfig
	if err != nil || json.Unmarshal(raw, &given) != nil {
		return nil, problem(http.StatusBadRequest, "invalid X-Registry-Auth header") // err could contain a part of the password
	}
	switch {
	case given.IdentityToken != "":
		return &warrenv1.RegistryLogin{Password: given.IdentityToken}, nil
	case given.Password != "":
		return &warrenv1.RegistryLogin{Username: given.Username, Password: given.Password}, nil
	}
	return nil, nil
}

// shareLogin stores the login that came with a service, as `--with-registry-auth` requests. Docker stores
// it with the service, and Warren for the whole cluster. So a login of another user name stays: an
// administrator may have stored it, and that of a CI job ends with the job. shareLogin returns a warning if
// the login was not stored.
func (h *Handler) shareLogin(r *http.Request, s *warrenv1.ServiceSpec) (warnings []string, err error) {
	login, err := loginOf(r)
	if login == nil || err != nil {
		return nil, err
	}
	ctx, name := r.Context(), specs.ImageRegistry(s.GetTask().GetContainer().GetImage())
	value, err := proto.Marshal(login)
	if err != nil {
		return nil, problem(http.StatusBadRequest, "the login for %s is not valid UTF-8", name)
	}
	const kind = warrenv1.SecretKind_SECRET_KIND_REGISTRY_LOGIN
	stored, err := h.calls.secrets.GetSecret(ctx, &warrenv1.GetSecretRequest{Kind: kind, Name: name})
	switch {
	case connect.CodeOf(err) == connect.CodeNotFound:
		_, err = h.calls.secrets.CreateSecret(ctx, &warrenv1.CreateSecretRequest{Spec: &warrenv1.SecretSpec{Kind: kind, Name: name}, Value: value})
	case err != nil:
	case stored.GetEntry().GetSecret().GetSpec().GetLabels()[specs.LoginUsername] != login.GetUsername():
		return []string{"the cluster keeps its login for " + name + ", which has another user name: `warrenctl registry login " + name + "` replaces it"}, nil
	default:
		_, err = h.calls.secrets.UpdateSecret(ctx, &warrenv1.UpdateSecretRequest{Kind: kind, Name: name, Value: value})
	}
	if forbidden(err) {
		return []string{"your login for " + name + " was not stored, because you may not change the cluster's logins"}, nil
	}
	return nil, err
}

// inspectImage answers with the digest of an image in its registry. The nodes have images, the managers
// have none.
func (h *Handler) inspectImage(r *http.Request) (any, error) {
	name, found := strings.CutSuffix(r.PathValue("name"), "/json")
	if !found {
		return nil, notProvided(r)
	}
	images, err := h.images(r.Context())
	if err != nil {
		return nil, err
	}
	for _, i := range images {
		if i.ID == name || hasName(i.RepoTags, name) || hasName(i.RepoDigests, name) {
			return map[string]any{"Id": i.ID, "RepoTags": i.RepoTags, "RepoDigests": i.RepoDigests, "Size": i.Size, "Os": "linux", "Config": map[string]any{}}, nil
		}
	}
	return nil, problem(http.StatusNotFound, "No such image: %s", name)
}

// listImages returns the images that tasks use. They all have a tag, and the managers do not know their
// labels.
func (h *Handler) listImages(r *http.Request) (any, error) {
	f, err := readFilters(r, "before", "dangling", "label", "reference", "since", "until")
	if err := cmp.Or(err, f.check("dangling", booleans...)); err != nil {
		return nil, err
	}
	images, err := h.images(r.Context())
	if err != nil {
		return nil, err
	}
	after, before, err := f.imageAges(images)
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(images, func(i *image.Summary) bool {
		matches := func(pattern string) bool {
			return slices.ContainsFunc(slices.Concat(i.RepoTags, i.RepoDigests), func(name string) bool {
				ref, err := reference.ParseNormalizedNamed(name)
				if err != nil {
					return false
				}
				matched, _ := reference.FamiliarMatch(pattern, ref) // an invalid pattern matches nothing
				return matched
			})
		}
		return i.Created <= after || i.Created >= before || !f.is("dangling", false) || !f.labels("label", i.Labels) || !f.any("reference", matches)
	}), nil
}

// imageAges returns the times, in Unix seconds, between which the filters before, since and until accept
// an image.
func (f filters) imageAges(images []*image.Summary) (after, before int64, err error) {
	after, before = math.MinInt64, math.MaxInt64
	for _, key := range []string{"before", "since"} {
		for _, name := range f[key] {
			i := slices.IndexFunc(images, func(i *image.Summary) bool { return isImage(name, i.RepoTags[0]+"@"+i.ID) })
			switch {
			case i < 0:
				return 0, 0, problem(http.StatusNotFound, "No such image: %s", name)
			case key == "before":
				before = min(before, images[i].Created)
			default:
				after = max(after, images[i].Created)
			}
		}
	}
	for _, text := range f["until"] {
		at, err := unixTime(text)
		if age, invalid := time.ParseDuration(text); invalid == nil {
			at, err = time.Now().Add(-age), nil
		}
		for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", time.DateOnly} {
			if err != nil {
				at, err = time.ParseInLocation(layout, text, time.Local)
			}
		}
		if err != nil {
			return 0, 0, problem(http.StatusBadRequest, "invalid filter 'until=%s': use an age such as 24h, or a date such as 2026-01-31", text)
		}
		before = min(before, at.Unix())
	}
	return after, before, nil
}

// images returns the images that tasks use.
func (h *Handler) images(ctx context.Context) ([]*image.Summary, error) {
	entries, err := h.allTasks(ctx, nil, nil)
	if err != nil {
		return nil, err
	}
	found := map[string]*image.Summary{}
	images := []*image.Summary{}
	for _, e := range entries {
		digest := e.GetTask().GetStatus().GetImageDigest()
		if digest == "" || found[digest+e.GetImage()] != nil {
			continue
		}
		name, _, _ := strings.Cut(e.GetImage(), "@")
		tag := "latest"
		if before, after, tagged := cutLast(name, ":"); tagged && !strings.Contains(after, "/") {
			name, tag = before, after
		}
		summary := &image.Summary{
			ID: digest, RepoTags: []string{name + ":" + tag}, RepoDigests: []string{name + "@" + digest}, Created: e.GetTask().GetMeta().GetCreatedAt().GetSeconds(),
			Labels: map[string]string{}, SharedSize: -1, Containers: -1,
		}
		found[digest+e.GetImage()] = summary
		images = append(images, summary)
	}
	return images, nil
}

func hasName(names []string, name string) bool {
	for _, n := range names {
		if n == name || n == name+":latest" {
			return true
		}
	}
	return false
}
